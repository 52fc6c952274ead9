//! Proves that a listener for clients tells brokers from them, and lets in only those of its cluster; and that a dial
//! tries every address of a host name.

use std::io::ErrorKind;
use std::time::Duration;

use broker::peers::{PeerError, dial};
use model::{NodeId, Uuid};
use replication::link::{Identity, LinkError, Purpose};
use runtime::{Clock, Effects};

use crate::harness::{Broker, in_world};

#[test]
fn a_broker_is_greeted_unless_it_belongs_elsewhere() {
    in_world(70, async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let me = &*broker.shard.identity;
        let other = Identity { node_id: NodeId(2), directory: Uuid([2; 16]), ..me.clone() };
        let (effects, host) = (world.node("other"), broker.address.ip().to_string());
        let dialled = async |identity: &Identity, expected| {
            dial(&effects, identity, Purpose::Quorum, (&host, broker.address.port()), Some(expected)).await
        };
        let connection = dialled(&other, me.node_id).await.unwrap();
        assert_eq!(connection.peer(), me);
        let wrong = dialled(&other, NodeId(7)).await.err();
        let expected = LinkError::OtherNode { expected: NodeId(7), found: me.node_id };
        assert!(matches!(wrong, Some(PeerError::Link(error)) if error == expected));
        let stranger = Identity { cluster_id: "another".to_owned(), ..other.clone() };
        let refused = dialled(&stranger, me.node_id).await.err();
        assert!(matches!(refused, Some(PeerError::Io(_))), "it is not told who is here: {refused:?}");
        connection.end();
        broker.stop().await;
    });
}

#[test]
fn every_address_of_a_name_is_dialled() {
    in_world(71, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let stranger = Broker::start(world.node("stranger"), 1, &[]).await;
        let me =
            Identity { node_id: NodeId(2), directory: Uuid([2; 16]), ..(*broker.shard.identity).clone() };
        let effects = world.node("me");
        let [refuses, silent] = ["refuses", "silent"].map(|name| world.node(name).net().ip());
        world.crash("silent");
        let (good, wrong) = (broker.address.ip(), stranger.address.ip());
        let last_of_many = [&[silent; 20][..], &[good]].concat();
        for (addresses, lookup_s, expected) in [
            (&[refuses, good][..], 0, Ok(())),
            (&[silent, wrong, good], 1, Ok(())),
            (&last_of_many, 0, Ok(())),
            (&[refuses, refuses], 0, Err(ErrorKind::ConnectionRefused)),
            // The controller would take a refusal as proof that the broker has stopped.
            (&[refuses, silent], 0, Err(ErrorKind::TimedOut)),
            (&[silent, refuses], 0, Err(ErrorKind::TimedOut)),
            (&[], 0, Err(ErrorKind::NotFound)),
            (&[good], 5, Err(ErrorKind::TimedOut)),
        ] {
            world.set_host("peer", addresses, Duration::from_secs(lookup_s));
            let began = effects.clock().now();
            let dialled = dial(&effects, &me, Purpose::Quorum, ("peer", broker.address.port()), None).await;
            let outcome = dialled.map(|connection| connection.end()).map_err(|error| match error {
                PeerError::Io(error) => error.kind(),
                other => panic!("{addresses:?}: {other}"),
            });
            assert_eq!(outcome, expected, "{addresses:?}");
            assert!(effects.clock().now().since(began) <= Duration::from_secs(2), "{addresses:?}");
        }
    });
}
