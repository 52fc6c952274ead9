//! What one voter lets out, and lets in, in situations that the simulation seldom meets.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;

use super::message_test::frames;
use super::{
    Checkpoint, Effects, Entry, Floor, LOG_BYTES_MAX, MemberChange, Membership, Message, Payload, Position,
    Quorum, QuorumError, Recovered, Role, Standing, VoterId,
};
use crate::mutant::{Mutant, plant};

fn id(n: u64) -> VoterId {
    VoterId::from_raw(n).unwrap()
}

fn voters(ids: impl IntoIterator<Item = u64>) -> Membership {
    Membership::of_voters(ids.into_iter().map(id))
}

fn recover(members: Membership, entries: Vec<Entry>) -> Quorum {
    let checkpoint = Checkpoint::founding(members);
    Quorum::recover(id(1), Recovered { checkpoint, entries, ..Recovered::default() }).unwrap()
}

/// Do all there is to do on a quick disk.
fn settle(quorum: &mut Quorum) -> Vec<Effects> {
    let mut all = Vec::new();
    while let Some(effects) = quorum.effects() {
        if let Some(write) = &effects.write {
            quorum.written(write.number);
        }
        all.push(effects);
    }
    all
}

fn wait_for_election(quorum: &mut Quorum) {
    (0..20).for_each(|_| quorum.tick(0));
}

/// Who is alone waits for nobody.
fn sole_leader(members: Membership) -> Quorum {
    let mut quorum = recover(members, Vec::new());
    settle(&mut quorum);
    assert_eq!(quorum.standing().role, Role::Leader);
    quorum
}

/// Voter 1 with two others; 2 leads in term 3 and has sent three entries.
fn follower() -> Quorum {
    let entries =
        (2..5).map(|index| Entry { index, term: 3, payload: Payload::Records(Bytes::from_static(b"r")) });
    let mut quorum = recover(voters(1..4), entries.collect());
    quorum.step(heartbeat(3, 0)).unwrap();
    settle(&mut quorum);
    quorum
}

fn heartbeat(term: u64, commit: u64) -> Message {
    message(2, 2, [term, 0, 0, commit])
}

/// A learner has nothing of what it would take to append behind `index`.
fn refusal(from: u64, index: u64) -> Bytes {
    let mut frame = vec![1, 1];
    [from, 1, 2, 0, index, 0, 0, 0].iter().for_each(|number| frame.extend(number.to_be_bytes()));
    frame.into()
}

/// A message to voter 1: its kind and sender, then term, log term, index and commit index.
fn message(kind: u8, from: u64, numbers: [u64; 4]) -> Message {
    let mut frame = vec![kind, 0];
    [from, 1].iter().chain(&numbers).chain(&[0, 0]).for_each(|number| frame.extend(number.to_be_bytes()));
    Message::decode(frame.into()).unwrap()
}

/// Voter 1, elected in term 3 by voter 3, with an entry that the leader of term 2 has left.
fn elected_with(left: Payload) -> Quorum {
    let mut quorum = recover(voters(1..4), vec![Entry { index: 2, term: 2, payload: left }]);
    wait_for_election(&mut quorum);
    for vote in [5, 7] {
        settle(&mut quorum);
        quorum.step(message(vote, 3, [3, 0, 0, 0])).unwrap();
    }
    settle(&mut quorum);
    assert_eq!(quorum.standing(), Standing { term: 3, role: Role::Elected });
    quorum
}

/// Voter 3 has everything up to `index`.
fn copied(index: u64) -> Message {
    message(1, 3, [3, 0, index, 1])
}

/// Raft's figure 8: another may lead yet who has something else in its place.
#[test]
fn what_an_earlier_leader_left_is_not_committed_by_count() {
    let commits_early = || {
        let mut quorum = elected_with(Payload::Records(Bytes::from_static(b"r")));
        quorum.step(copied(2)).unwrap();
        let commits_early = settle(&mut quorum).iter().any(|effects| !effects.committed.is_empty());
        quorum.step(copied(3)).unwrap();
        settle(&mut quorum);
        assert_eq!(quorum.standing().role, Role::Leader);
        commits_early
    };
    assert!(!commits_early());
    plant(Some(Mutant::CommitsByCount));
    assert!(commits_early());
    plant(None);
}

#[test]
fn a_leader_that_was_removed_by_an_earlier_one_steps_down() {
    let mut quorum = elected_with(Payload::Members { members: voters(2..4), record: Bytes::new() });
    quorum.step(copied(3)).unwrap();
    settle(&mut quorum);
    assert_eq!(quorum.standing(), Standing { term: 3, role: Role::Unled });
    wait_for_election(&mut quorum);
    assert!(settle(&mut quorum).is_empty());
}

/// Its own vote would make it lead at once, with entries that are nowhere yet.
#[test]
fn a_sole_voter_does_not_stand_while_its_log_is_being_written() {
    let mut quorum = recover(voters([1]), Vec::new());
    let write = quorum.effects().unwrap().write.unwrap();
    quorum.step(heartbeat(8, 0)).unwrap();
    wait_for_election(&mut quorum);
    assert_eq!(quorum.standing(), Standing { term: 8, role: Role::Follower { leader: id(2) } });
    quorum.written(write.number);
    settle(&mut quorum);
    wait_for_election(&mut quorum);
    settle(&mut quorum);
    assert_eq!(quorum.standing(), Standing { term: 9, role: Role::Leader });
}

/// Its checkpoint is older than it, and raft takes only one that it is in.
#[test]
fn a_new_learner_gets_a_checkpoint_that_it_is_in() {
    let mut quorum = sole_leader(voters([1]));
    quorum.compact(quorum.checkpoint().unwrap());
    quorum.change_members(MemberChange::AddLearner(id(2)), Bytes::new()).unwrap();
    settle(&mut quorum);
    let lacks_all = Message::decode(refusal(2, 2)).unwrap();
    quorum.step(lacks_all).unwrap();
    let sent: Vec<_> = settle(&mut quorum).into_iter().flat_map(|effects| effects.send).collect();
    let checkpoint = sent.iter().find_map(Message::checkpoint).unwrap();
    assert!(checkpoint.members.learners.contains(&id(2)));
}

/// It needs nobody's vote, so nothing else keeps it from leading in the same term twice, with other entries.
#[test]
fn a_sole_voter_is_silent_until_its_ballot_is_durable() {
    let sends_early = || {
        let mut quorum = recover(voters([1]).changed(MemberChange::AddLearner(id(2))).unwrap(), Vec::new());
        std::iter::from_fn(|| quorum.effects()).any(|effects| !effects.send.is_empty())
    };
    assert!(!sends_early());
    plant(Some(Mutant::SendsBeforeBallot));
    assert!(sends_early());
    plant(None);
}

#[test]
fn a_restart_remembers_which_members_are_committed() {
    let with = |ids| Payload::Members { members: voters(ids), record: Bytes::new() };
    let log = vec![
        Entry { index: 2, term: 1, payload: with(1..5) },
        Entry { index: 3, term: 1, payload: with(1..6) },
    ];
    let members = || {
        let mut quorum = recover(voters(1..4), log.clone());
        settle(&mut quorum);
        quorum.members()
    };
    assert_eq!(members(), voters(1..5));
    plant(Some(Mutant::ForgetsMembers));
    assert_eq!(members(), voters(1..4));
    plant(None);
}

fn sent(quorum: &mut Quorum) -> Vec<raft::eraftpb::Message> {
    settle(quorum).into_iter().flat_map(|effects| effects.send).map(Message::into_raft).collect()
}

#[test]
fn a_voter_that_lost_entries_tells_its_leader_and_does_not_stand_for_election() {
    let mut quorum = follower();
    quorum.step(heartbeat(3, 5)).unwrap();
    let replies = sent(&mut quorum);
    assert!(matches!(&replies[..], [reply] if reply.reject && reply.reject_hint == 4), "{replies:?}");
    assert!(quorum.has_lost_entries() && quorum.abstains());
    wait_for_election(&mut quorum);
    assert_eq!(sent(&mut quorum), []);
}

#[test]
fn a_leader_that_ignores_lost_entries_is_made_to_start_a_new_term() {
    let mut quorum = follower();
    (0..40).for_each(|_| quorum.step(heartbeat(3, 5)).unwrap());
    assert_eq!(sent(&mut quorum).last().map(|reply| reply.term), Some(4));
}

#[test]
fn a_heartbeat_does_not_commit_entries_that_its_leader_may_have_replaced() {
    let mut quorum = follower();
    quorum.step(heartbeat(4, 4)).unwrap();
    assert_eq!(quorum.commit_index(), 1);
}

#[test]
fn a_voter_whose_committed_entries_the_leader_lacks_takes_no_part() {
    let mut quorum = follower();
    quorum.step(heartbeat(3, 4)).unwrap();
    settle(&mut quorum);
    assert_eq!(quorum.step(message(0, 3, [4, 3, 3, 0])), Ok(()), "a late append");
    assert_eq!(quorum.step(message(0, 3, [4, 4, 3, 0])), Err(QuorumError::Diverged { index: 3 }));
    wait_for_election(&mut quorum);
    assert!(quorum.effects().is_none());
}

#[test]
fn a_voter_with_a_floor_votes_neither_twice_nor_for_a_log_below_it() {
    let grants = |term, last: Position| {
        let mut quorum = follower();
        quorum.hold();
        quorum.release(Some(Floor { term: 5, position: Position::new(4, 9) }));
        quorum.step(message(6, 3, [term, last.term, last.index, 0])).unwrap();
        sent(&mut quorum).iter().any(|reply| !reply.reject)
    };
    assert!(grants(6, Position::new(4, 9)));
    assert!(!grants(5, Position::new(4, 9)) && !grants(6, Position::new(4, 8)));
    plant(Some(Mutant::IgnoresFloor));
    assert!(grants(5, Position::new(4, 9)) && grants(6, Position::new(4, 8)));
    plant(None);
}

#[test]
fn proposals_are_not_forwarded() {
    let mut quorum = follower();
    let refused = Err(QuorumError::NotLeader { leader: Some(id(2)) });
    assert_eq!(quorum.propose(Bytes::from_static(b"r")), refused);
    assert!(quorum.effects().is_none());
}

#[test]
fn a_checkpoint_makes_room() {
    let mut quorum = sole_leader(voters([1]));
    static RECORDS: [u8; 8 << 20] = [0; 8 << 20];
    let room = (0..).take_while(|_| quorum.propose(Bytes::from_static(&RECORDS)).is_ok()).count();
    assert_eq!(room, LOG_BYTES_MAX / RECORDS.len() - 1, "beside what the entries take themselves");
    assert_eq!(quorum.propose(Bytes::from_static(&RECORDS)), Err(QuorumError::Busy));
    settle(&mut quorum);
    quorum.compact(quorum.checkpoint().unwrap());
    assert!(quorum.propose(Bytes::from_static(&RECORDS)).is_ok());
}

#[test]
fn a_learner_votes_when_it_has_the_log() {
    let mut quorum = sole_leader(voters([1]));
    let change = |quorum: &mut Quorum, change| {
        let result = quorum.change_members(change, Bytes::new());
        settle(quorum);
        result
    };
    assert_eq!(change(&mut quorum, MemberChange::AddLearner(id(2))), Ok(3));
    let early = change(&mut quorum, MemberChange::Promote(id(2)));
    assert_eq!(early, Err(QuorumError::NotCaughtUp { learner: id(2), entries: 3 }));
    let itself = MemberChange::Remove(id(1));
    assert_eq!(change(&mut quorum, itself), Err(QuorumError::Unfit(itself)));
    assert_eq!(change(&mut quorum, MemberChange::Remove(id(2))), Ok(4));
    assert_eq!(quorum.members(), voters([1]));
    assert_eq!(change(&mut quorum, MemberChange::Keep), Ok(5));
    assert_eq!(change(&mut quorum, MemberChange::Keep), Ok(6), "the one before is over");
    assert_eq!(quorum.members(), voters([1]));
}

proptest! {
    /// The process ends with a panic in raft, so no frame may bring one about.
    #[test]
    fn no_frame_makes_a_voter_stumble(frames in vec(frames(), 1..20), leads: bool, quick: bool) {
        let learners = voters([1]).changed(MemberChange::AddLearner(id(2))).unwrap();
        let mut quorum = if leads { sole_leader(learners) } else { follower() };
        for frame in frames {
            if let Ok(message) = Message::decode(frame) {
                let _ = quorum.step(message);
            }
            if quick { drop(settle(&mut quorum)) } else { drop(quorum.effects()) }
            quorum.tick(0);
        }
        quorum.written(u64::MAX);
        settle(&mut quorum);
    }
}
