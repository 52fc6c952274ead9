//! Who should not be at the other end is found out, and so is every damaged frame.

use bytes::Bytes;
use model::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionId, Uuid};
use proptest::prelude::*;

use crate::MalformedFrame;
use crate::lane::{Acked, FollowerFrame, Greeting, Handle, LeaderFrame, PartitionKey, Piece, Watermarks};
use crate::link::{
    Alteration, Identity, JoinReply, JoinRequest, LeaderReply, LeaderRequest, LinkError, Purpose,
    VERSION_MAX, VERSION_MIN, encode, is_hello, open, seal,
};

fn identity(node: u8) -> Identity {
    Identity { cluster_id: "c".to_owned(), node_id: NodeId(node.into()), directory: Uuid([node; 16]) }
}

#[test]
fn who_belongs_there_is_let_in() {
    for purpose in [Purpose::Quorum, Purpose::Lane] {
        let hello = identity(2).hello(purpose);
        assert!(is_hello(&hello));
        for expected in [None, Some(NodeId(2))] {
            assert_eq!(identity(1).greeted(expected, hello.clone()), Ok((identity(2), purpose)));
        }
    }
}

#[test]
fn who_is_new_may_ask_any_cluster_to_be_let_in() {
    let new = Identity::new_in(Uuid([3; 16]));
    assert_eq!(identity(1).greeted(None, new.hello(Purpose::Join)), Ok((new.clone(), Purpose::Join)));
    assert_eq!(new.greeted(None, identity(1).hello(Purpose::Join)), Ok((identity(1), Purpose::Join)));
    assert!(identity(1).greeted(None, new.hello(Purpose::Quorum)).is_err());
    let other = Identity::new_in(Uuid([4; 16]));
    assert_eq!(new.greeted(None, other.hello(Purpose::Join)), Ok((other, Purpose::Join)));
    assert_eq!(new.greeted(None, new.hello(Purpose::Join)), Err(LinkError::SameNode(new.node_id)));
}

#[test]
fn who_should_not_be_there_is_refused() {
    let greeted_by = |peer: &Identity| {
        identity(1).greeted(Some(NodeId(2)), peer.hello(Purpose::Lane)).expect_err("it is refused")
    };
    let other = Identity { cluster_id: "d".to_owned(), ..identity(2) };
    let (theirs, ours) = ("d".to_owned(), "c".to_owned());
    assert_eq!(greeted_by(&other), LinkError::OtherCluster { node_id: NodeId(2), theirs, ours });
    assert_eq!(greeted_by(&identity(3)), LinkError::OtherNode { expected: NodeId(2), found: NodeId(3) });
    // One node id with two disks, and one disk with two node ids.
    for double in [
        Identity { directory: Uuid([9; 16]), ..identity(1) },
        Identity { directory: Uuid([1; 16]), ..identity(2) },
    ] {
        assert_eq!(greeted_by(&double), LinkError::SameNode(double.node_id));
    }
    let newer = identity(2).hello_in(Purpose::Lane, (VERSION_MAX + 1, VERSION_MAX + 2));
    let (node_id, theirs, ours) = (NodeId(2), (VERSION_MAX + 1, VERSION_MAX + 2), (VERSION_MIN, VERSION_MAX));
    assert_eq!(identity(1).greeted(None, newer), Err(LinkError::Versions { node_id, theirs, ours }));
}

#[test]
fn every_flipped_bit_of_a_header_shows() {
    let frame = seal(b"header");
    let sent = [&frame[..], b"batches"].concat();
    assert_eq!(open(sent.clone().into()), Ok((b"header"[..].into(), b"batches"[..].into())));
    for bit in 0..frame.len() * 8 {
        let mut damaged = sent.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(open(damaged.into()).is_err(), "bit {bit}");
    }
    for length in 0..frame.len() {
        assert_eq!(open(frame.slice(..length)), Err(MalformedFrame("cut off")), "{length} bytes");
    }
}

proptest! {
    #[test]
    fn no_bytes_make_a_hello_stumble(bytes: Vec<u8>, keeps: prop::sample::Index) {
        let hello = identity(2).hello(Purpose::Quorum);
        let known = hello.slice(..keeps.index(hello.len()));
        for bytes in [Bytes::from(bytes.clone()), [&known[..], &bytes].concat().into()] {
            let _ = identity(1).greeted(None, bytes.clone());
            let _ = open(bytes);
        }
    }
}

#[test]
fn the_next_version_is_understood_and_one_before_the_oldest_is_not() {
    let greeted = |versions| identity(1).greeted(None, identity(2).hello_in(Purpose::Lane, versions));
    assert!(greeted((VERSION_MAX, VERSION_MAX + 1)).is_ok());
    assert!(matches!(greeted((0, VERSION_MIN - 1)), Err(LinkError::Versions { .. })));
}

/// A header is read by its form alone, so any change of that takes another version, and code for the one before.
#[test]
fn headers_have_the_form_of_their_version() {
    let key = PartitionKey { topic: Uuid([7; 16]), partition: PartitionId(3) };
    let (handle, offset) = (Handle(1), Offset(2));
    let watermarks = Watermarks { high_watermark: offset, log_start: Offset(1) };
    let headers = [
        encode(&Greeting { broker_epoch: BrokerEpoch(1), room: 2, is_throttled: true }),
        encode(&FollowerFrame::Progress {
            room: 1,
            acked: vec![Acked { handle, log_end: offset, durable_end: Some(offset) }],
        }),
        encode(&FollowerFrame::Detach { handle }),
        encode(&LeaderFrame::Records(vec![Piece { handle, bytes: 9, watermarks }])),
        encode(&LeaderFrame::Refused { handle, epoch: LeaderEpoch(4) }),
        encode(&LeaderRequest::Alter {
            leader: NodeId(1),
            epoch: BrokerEpoch(2),
            alterations: vec![(key, Alteration::Withdraw { leader_epoch: LeaderEpoch(4) })],
        }),
        encode(&LeaderRequest::Observe { directory: key.topic, index: 5 }),
        encode(&LeaderReply::Refused { code: 1, reason: "r".into() }),
        encode(&JoinRequest { node_id: Some(NodeId(1)), host: "h".into(), port: 2, unix_ms: 3 }),
        encode(&JoinReply::Refused { reason: "r".into() }),
    ];
    assert_eq!((VERSION_MAX, crc32c::crc32c(&headers.concat())), (2, 2_486_348_970));
}
