//! The log that changes of the metadata are proposed to, with its snapshots. The quorum decides what is committed
//! (`quorum_runner`). A node that is its only member begins an epoch at each start:
//!
//! | step | a start that was cut off before it |
//! |---|---|
//! | without any snapshot, one of what there is: whoever joins the quorum begins with one | takes it |
//! | `quorum-state` has the new epoch | begins the same epoch, in which nothing was written |
//! | LeaderChange is the first batch of the epoch | begins the next one |
//!
//! Where there are others, what is behind the newest snapshot counts when the quorum says so.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use futures_util::lock::Mutex;
use model::{LeaderEpoch, NodeId, Offset, RecordBatch};
use net::protocol::ErrorCode;
use replication::link::Identity;
use replication::quorum::{
    Ballot, Checkpoint, Entry, LOG_BYTES_MAX, MemberChange, Membership, Payload, Position, QuorumError,
    Standing, VoterId,
};
use replication::rollback::Start;
use runtime::{Clock, Effects, Monotonic};
use storage::{CutCommitted, Log, StorageError};

use super::generations::{Generations, members_of};
use super::in_flight::{ChangeEnd, Place};
use super::logged_settings::LoggedSettings;
use super::membership::Admitted;
use super::quorum_runner::{Decided, Found, QuorumRunner, epoch_of, voter_of};
use super::quorum_state::{KnownBallot, QUORUM_STATE_FILE, read_ballot};
use super::small_file::SmallFile;
use super::snapshots::{SnapshotRetention, Snapshots};
use crate::config::{BrokerConfig, Settings, millis};
use crate::metadata::{
    ControllerError, ImageBuilder, LaterRelease, MetadataImage, MetadataRecord, QuorumMember, Snapshot,
    SnapshotId, VoterRecords, abort_transaction, encode_batch, is_term_start,
};
use crate::peers::Dialer;

/// How far the metadata log is, and who has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogProgress {
    /// The epoch of its leader.
    pub leader_epoch: LeaderEpoch,
    /// Everything below is committed.
    pub high_watermark: Offset,
    /// The offset of the next record.
    pub log_end: Offset,
    /// Who leads, as far as is known.
    pub leader: Option<NodeId>,
    /// The voters, and where the log of each ends, where that is known.
    pub voters: Vec<(QuorumMember, Option<Offset>)>,
    /// Those that copy the log and do not vote.
    pub learners: Vec<(QuorumMember, Option<Offset>)>,
}

impl<E: Effects> super::Controller<E> {
    /// The log's progress, without a leader that has gone silent.
    pub(crate) fn current_log_progress(&self) -> LogProgress {
        LogProgress { leader: self.log.quorum.live_leader(), ..self.log_progress() }
    }

    /// This node's dynamic settings. After a start, they include the logged changes that are not known to be committed yet.
    pub(crate) fn newest_own_settings(&self) -> Settings {
        let logged = self.log.own_settings.ahead_of(self.in_flight.borrow().committed_end().place);
        logged.cloned().unwrap_or_else(|| self.image().broker_configs(Some(self.me.node_id)))
    }

    /// Write `quorum-state` again if it has changed on disk. Return the bytes verified, and 1 if it was damaged.
    pub(crate) async fn verify_quorum_state(&self) -> anyhow::Result<(u64, u64)> {
        self.log.quorum.verify_state_file().await
    }
}

/// The metadata log, with its snapshots. Lives on shard 0.
pub(super) struct MetadataLog<E: Effects> {
    log: Rc<Log<E>>,
    quorum: Rc<QuorumRunner<E>>,
    snapshots: Rc<Snapshots<E>>,
    /// What is on record about the members, up to what was [`MetadataLog::decided`] last.
    voters: RefCell<VoterRecords>,
    /// The log has others join behind its snapshot, which counts as soon as it is committed again.
    has_others: bool,
    own_settings: LoggedSettings,
    /// Bytes of changes since the last snapshot, and when that was.
    bytes_since_snapshot: Cell<u64>,
    last_snapshot: Cell<Monotonic>,
    is_taking_snapshot: Cell<bool>,
    /// One is written at a time, whoever wants it.
    writing_snapshot: Mutex<()>,
}

/// What the newest snapshot and the log behind it make.
struct Replayed {
    /// Where the snapshot ends.
    from: SnapshotId,
    /// With all that is behind it, if it counts already.
    snapshot: Snapshot,
    /// Of the records behind the newest snapshot.
    bytes: u64,
    is_in_transaction: bool,
    /// The last batch that is applied.
    place: Place,
    /// What is behind it.
    entries: Vec<Entry>,
}

impl<E: Effects> MetadataLog<E> {
    /// Load the image that is known to be committed, and where that ends. A node that is alone in the quorum then begins an epoch.
    ///
    /// # Errors
    /// A record that cannot be read, or a log that cannot; or nothing can be written.
    pub(super) async fn load(
        effects: E,
        me: Arc<Identity>,
        dialer: Rc<Dialer>,
        log: Rc<Log<E>>,
        admitted: Option<Admitted>,
        generations: Option<&Generations>,
    ) -> anyhow::Result<(Self, MetadataImage, ChangeEnd)> {
        let snapshots = Rc::new(Snapshots::open(effects.clone(), Rc::clone(&log)).await?);
        let has_joined = admitted.is_some() && generations.is_none_or(|it| !it.check().has_lost_metadata());
        if let Some(Admitted { end: (end, epoch), snapshot, .. }) = admitted {
            // Its index is in there.
            snapshots.install(SnapshotId { end, epoch }, 0, snapshot.into()).await?;
            if log.log_end_offset() < end {
                log.reset_to(end, CutCommitted::Allow).await?;
            }
        }
        let mut replayed = replay(&log, &snapshots, &me).await?;
        if let Some(generations) = generations.filter(|it| it.has_peers()) {
            check_knows_cluster(&replayed, &snapshots, &me, generations.check().applied())?;
        }
        complete_first_start(&mut replayed, &log, &snapshots, &me).await?;
        let Replayed { snapshot, bytes, place, entries, is_in_transaction, .. } = replayed;
        super::learn_listeners(&dialer, &snapshot.image);
        learn_recent_listeners(&dialer, &entries);
        let has_others = !entries.is_empty();
        let Snapshot { image, voters, last_timestamp, .. } = snapshot;
        let own_settings = LoggedSettings::read(me.node_id, &image, place, &entries);
        let members = members_with(&voters, &me)?;
        let file = SmallFile::new(snapshots.dir().join(QUORUM_STATE_FILE));
        let start = match is_alone(&members, &me) && !has_others {
            true => Start::Alone,
            false if has_joined => Start::Joined,
            false => Start::Member,
        };
        let ballot = recover_ballot(&effects, &file, is_alone(&members, &me), generations).await?;
        let found = Found {
            is_held: generations.is_some() && start == Start::Member,
            ballot,
            checkpoint: Checkpoint { index: place.index, term: place.term, members },
            end: place.end,
            entries,
            voters: voters.clone(),
        };
        let quorum = QuorumRunner::start(
            effects.clone(),
            me,
            dialer,
            Rc::clone(&log),
            Rc::clone(&snapshots),
            file,
            found,
        );
        let loaded = Self {
            quorum: quorum.await?,
            last_snapshot: Cell::new(effects.clock().now()),
            log,
            snapshots,
            voters: RefCell::new(voters),
            has_others,
            own_settings,
            bytes_since_snapshot: Cell::new(bytes),
            is_taking_snapshot: Cell::new(false),
            writing_snapshot: Mutex::new(()),
        };
        if let Some(generations) = generations {
            let observed = loaded.quorum.observed();
            generations.check().note_members(observed.applied, members_of(loaded.quorum.members()));
            generations.check().start(start, observed);
        }
        if is_in_transaction {
            loaded.quorum.leading().await.map_err(|_| failed())?;
            let aborted = loaded.quorum.propose(abort_transaction(effects.clock().unix_ms()))?;
            loaded.quorum.committed(aborted).await.map_err(|_| failed())?;
        }
        Ok((loaded, image, ChangeEnd { place, timestamp: last_timestamp }))
    }

    /// Propose a change, as one batch however large: it is there as a whole or not at all. Yield the end of the change, as it
    /// will be [`MetadataLog::decided`]; does not wait.
    ///
    /// # Errors
    /// The quorum did not take it: nothing has happened.
    pub(super) fn propose(
        &self,
        records: &[MetadataRecord],
        encoded: &[Bytes],
        now_ms: i64,
    ) -> Result<ChangeEnd, ControllerError> {
        if self.quorum.has_failed() {
            return Err(failed());
        }
        let batch = encode_batch(records, encoded, now_ms)
            .map_err(|error| ControllerError::new(ErrorCode::InvalidRequest, error.to_string()))?;
        let place = self.quorum.propose(batch).map_err(|error| self.refusal(&error))?;
        Ok(ChangeEnd { place, timestamp: now_ms })
    }

    /// Propose to change one member, after which `voters` is on record.
    ///
    /// # Errors
    /// The quorum did not take it: nothing has happened.
    pub(super) fn change_members(
        &self,
        change: MemberChange,
        voters: &VoterRecords,
        now_ms: i64,
    ) -> Result<Place, ControllerError> {
        let record = voters.to_batch(now_ms);
        let record =
            record.map_err(|error| ControllerError::new(ErrorCode::InvalidRequest, error.to_string()))?;
        self.quorum.change_members(change, record).map_err(|error| self.refusal(&error))
    }

    fn refusal(&self, error: &QuorumError) -> ControllerError {
        let code = match error {
            QuorumError::EntrySize { .. } => ErrorCode::PolicyViolation,
            QuorumError::NotLeader { .. } => return self.not_controller(),
            QuorumError::Busy | QuorumError::ChangeUnderWay => ErrorCode::RequestTimedOut,
            _ => ErrorCode::KafkaStorageError,
        };
        ControllerError::new(code, format!("The metadata log refused the change: {error}"))
    }

    /// What somebody is told who should ask another node.
    pub(super) fn not_controller(&self) -> ControllerError {
        let message = match self.quorum.live_leader() {
            Some(leader) => format!("The active controller is node {leader}."),
            None => "There is no active controller.".to_owned(),
        };
        ControllerError::new(ErrorCode::NotController, message)
    }

    /// What was decided next, by whomever.
    ///
    /// # Errors
    /// The log has failed: nothing more will be.
    pub(super) async fn decided(&self) -> Result<Decided, ControllerError> {
        let decided = self.quorum.decided().await.map_err(|_| failed())?;
        match &decided {
            Decided::Committed { batch, .. } => {
                let bytes = u64::try_from(batch.len()).unwrap_or(0);
                self.bytes_since_snapshot.set(self.bytes_since_snapshot.get() + bytes);
            }
            Decided::Installed { snapshot, .. } => drop(self.voters.replace(snapshot.voters.clone())),
            Decided::Standing(_) => {}
        }
        Ok(decided)
    }

    /// Take up what a batch of the quorum says about itself.
    ///
    /// # Errors
    /// A record that cannot be read.
    pub(super) fn apply_control(&self, batch: &RecordBatch<'_>) -> anyhow::Result<()> {
        let before = self.voters();
        self.voters.borrow_mut().apply_batch(batch)?;
        if *self.voters.borrow() != before {
            // A start goes by the members of its snapshot until others say what is committed behind that.
            self.bytes_since_snapshot.set(u64::MAX / 2);
        }
        Ok(())
    }

    /// What is on record about the members.
    pub(super) fn voters(&self) -> VoterRecords {
        self.voters.borrow().clone()
    }

    /// The role and the term of this node, which may be ahead of what was [`MetadataLog::decided`].
    pub(super) fn standing(&self) -> Standing {
        self.quorum.standing()
    }

    /// Whether nothing more will be decided.
    pub(super) fn has_failed(&self) -> bool {
        self.quorum.has_failed()
    }

    /// Members whose processes are gone, as found since this was last asked.
    pub(super) fn take_dead(&self) -> BTreeSet<NodeId> {
        self.quorum.take_dead()
    }

    /// Who led before this node, and when it was last heard.
    pub(super) fn take_former_leader(&self) -> Option<(NodeId, Monotonic)> {
        self.quorum.take_former_leader()
    }

    /// Note that a broker is there again.
    pub(super) fn note_alive(&self, node: NodeId) {
        self.quorum.note_alive(node);
    }

    /// Have another voter lead: the one that has most, or the next one at each further attempt.
    pub(super) fn transfer_lead(&self, attempt: usize) {
        self.quorum.transfer_lead(attempt);
    }

    /// Whether a member lacks nothing that is committed, as far as this node knows if it leads.
    pub(super) fn has_all(&self, member: &QuorumMember) -> bool {
        self.quorum.log_end_of(member).is_some()
    }

    /// Whether there is no other member.
    pub(super) fn is_alone(&self) -> bool {
        self.quorum.is_alone() && !self.has_others
    }

    /// Keep entries from now on until they are in a snapshot, since others will need them.
    pub(super) fn keep_entries(&self) {
        self.quorum.keep_entries();
    }

    /// The member that leads, as far as is known.
    pub(super) fn leader(&self) -> Option<QuorumMember> {
        self.quorum.leader()
    }

    /// This node's part in the quorum.
    pub(super) fn quorum(&self) -> &QuorumRunner<E> {
        &self.quorum
    }

    /// Whether it is time for another snapshot: then the caller takes it.
    pub(super) fn begin_snapshot_if_due(&self, config: &BrokerConfig, now: Monotonic) -> bool {
        let interval = config.metadata_snapshot_interval();
        let is_late = !interval.is_zero() && now.since(self.last_snapshot.get()) >= interval;
        let is_due = is_late || self.bytes_since_snapshot.get() >= snapshot_bytes(config);
        if !is_due || self.is_taking_snapshot.replace(true) {
            return false;
        }
        self.bytes_since_snapshot.set(0);
        self.last_snapshot.set(now);
        true
    }

    /// Make the next snapshot due if the newest one was found damaged; return whether it was.
    pub(super) fn expire_damaged_snapshot(&self) -> bool {
        let has_damage = self.snapshots.has_damage.take();
        if has_damage {
            self.bytes_since_snapshot.set(u64::MAX / 2);
        }
        has_damage
    }

    /// Write a snapshot of a committed image. If that fails, the log tells, and the next one comes in its time.
    pub(super) async fn take_snapshot(&self, taken: Taken, config: &BrokerConfig) {
        let end = taken.end.place.end;
        if let Err(error) = self.write_snapshot(taken, config).await {
            let error = format!("{error:#}");
            // The next one comes earlier: until then all changes are in memory.
            self.bytes_since_snapshot.set(snapshot_bytes(config) / 4 * 3);
            tracing::warn!(%end, error, "cannot write a metadata snapshot; the metadata log keeps growing, and the next start takes longer");
        }
        self.is_taking_snapshot.set(false);
    }

    /// Write a snapshot for somebody who joins, and read it back: where it ends, and its file.
    ///
    /// # Errors
    /// It cannot be written.
    pub(super) async fn snapshot_for_joining(
        &self,
        taken: Taken,
        config: &BrokerConfig,
    ) -> anyhow::Result<(SnapshotId, Vec<u8>)> {
        let index = taken.end.place.index;
        self.write_snapshot(taken, config).await?;
        self.snapshots.read(index).await
    }

    /// See [`super::Controller::replace_snapshots`].
    pub(super) async fn replace_snapshots(
        &self,
        taken: Taken,
        config: &BrokerConfig,
        damaged: Option<&[SnapshotId]>,
    ) -> anyhow::Result<()> {
        let written = SnapshotId { end: taken.end.place.end, epoch: epoch_of(taken.end.place.term) };
        self.write_snapshot(taken, config).await?;
        self.snapshots.discard(written, damaged).await
    }

    async fn write_snapshot(&self, taken: Taken, config: &BrokerConfig) -> anyhow::Result<()> {
        let _writing = self.writing_snapshot.lock().await;
        let Taken { image, voters, end: ChangeEnd { place: Place { index, term, end }, timestamp } } = taken;
        let members = voters.membership()?;
        let retention = SnapshotRetention {
            bytes: config.metadata_retention_bytes(),
            ms: config.metadata_retention().map(millis),
        };
        let snapshot = Snapshot { image: (*image).clone(), voters, last_timestamp: timestamp, index };
        self.snapshots.write(SnapshotId { end, epoch: epoch_of(term) }, snapshot, retention).await?;
        if !members.voters.is_empty() {
            self.quorum.compact(Checkpoint { index, term, members });
        }
        Ok(())
    }

    /// How far it is.
    pub(super) fn progress(&self) -> LogProgress {
        let with_ends = |members: Vec<QuorumMember>| {
            let ends = members.into_iter().map(|member| {
                // Without changes, a member that is down would never fall behind.
                let end = self.quorum.log_end_of(&member).filter(|_| !self.quorum.is_silent(&member));
                (member, end)
            });
            ends.collect()
        };
        let [voters, learners] = self.voters.borrow().members().unwrap_or_default().map(with_ends);
        LogProgress {
            leader: self.quorum.leader().map(|leader| leader.node_id),
            voters,
            learners,
            leader_epoch: epoch_of(self.quorum.standing().term),
            high_watermark: self.log.high_watermark(),
            log_end: self.quorum.log_end(),
        }
    }
}

/// After so many bytes of changes there is another snapshot. What is in none is in memory, of which the quorum takes only so much.
fn snapshot_bytes(config: &BrokerConfig) -> u64 {
    config.metadata_snapshot_bytes().min(LOG_BYTES_MAX as u64 / 2)
}

/// What a snapshot is taken of.
pub(super) struct Taken {
    /// All that is committed up to `end`.
    pub(super) image: Arc<MetadataImage>,
    /// Who takes part there.
    pub(super) voters: VoterRecords,
    /// The last batch in it.
    pub(super) end: ChangeEnd,
}

/// Check that what is left of a cluster member's metadata does not make it a cluster of its own.
fn check_knows_cluster<E: Effects>(
    replayed: &Replayed,
    snapshots: &Snapshots<E>,
    me: &Identity,
    applied: Position,
) -> anyhow::Result<()> {
    anyhow::ensure!(!snapshots.is_empty(), "the metadata log has no intact snapshot");
    let Replayed { snapshot, place, entries, .. } = replayed;
    let seems_alone = entries.is_empty() && is_alone(&members_with(&snapshot.voters, me)?, me);
    anyhow::ensure!(
        !seems_alone || Position::new(place.term, place.index) >= applied,
        "the metadata log ends before the other nodes joined"
    );
    Ok(())
}

/// Put this node on record as the only voter, and write the first snapshot, if those are missing.
async fn complete_first_start<E: Effects>(
    replayed: &mut Replayed,
    log: &Log<E>,
    snapshots: &Snapshots<E>,
    me: &Identity,
) -> anyhow::Result<()> {
    let snapshot = &mut replayed.snapshot;
    // Where Apache Kafka has its voters from its settings, nothing is on record, and it wants nothing to be.
    if snapshot.voters.is_empty() && !snapshot.image.is_of_kafka() {
        let alone = QuorumMember { node_id: me.node_id, directory: me.directory, endpoint: None };
        snapshot.voters = VoterRecords::of(&[alone], &[])?;
    }
    // A later start that went on from there would not know of the transaction, which has to be ended.
    if !snapshots.is_empty() || replayed.is_in_transaction {
        return Ok(());
    }
    let id = SnapshotId { end: log.log_end_offset(), epoch: log.latest_epoch().unwrap_or(LeaderEpoch(0)) };
    match snapshots.write(id, snapshot.clone(), SnapshotRetention::ALL).await {
        Err(error) if is_disk_full(&error) => {
            // Only others would ask for it, and deleting topics must remain possible.
            tracing::warn!(error = format!("{error:#}"), "cannot write the first metadata snapshot");
            Ok(())
        }
        written => written,
    }
}

/// Go through the newest snapshot and what follows it in the log.
async fn replay<E: Effects>(
    log: &Rc<Log<E>>,
    snapshots: &Snapshots<E>,
    me: &Identity,
) -> anyhow::Result<Replayed> {
    let (from, snapshot) = match snapshots.load_newest().await? {
        Some(newest) => newest,
        None => (SnapshotId { end: log.log_start_offset(), epoch: LeaderEpoch(0) }, Snapshot::default()),
    };
    LaterRelease::check_image(&snapshot.image)?;
    let is_behind = from.end > log.log_end_offset()
        || (log.latest_epoch().is_some_and(|latest| latest < from.epoch)
            && snapshots.is_of_others(&snapshot)?);
    if is_behind {
        // A leader's snapshot, which was taken over when this node was cut off.
        log.reset_to(from.end, CutCommitted::Allow).await?;
    }
    let members = members_with(&snapshot.voters, me)?;
    let place = Place { index: snapshot.index.max(1), term: term_of(from.epoch).max(1), end: from.end };
    let before = Replayed { from, snapshot, bytes: 0, is_in_transaction: false, place, entries: Vec::new() };
    if is_alone(&members, me) {
        let (replayed, has_others) = replay_committed(log, &before, me).await?;
        if !has_others {
            return Ok(replayed);
        }
    }
    replay_entries(log, before).await
}

/// With everything in the log: where there is nobody else, that is committed. Says whether others have come.
async fn replay_committed<E: Effects>(
    log: &Rc<Log<E>>,
    before: &Replayed,
    me: &Identity,
) -> anyhow::Result<(Replayed, bool)> {
    let Snapshot { image, mut voters, mut last_timestamp, .. } = before.snapshot.clone();
    let (mut builder, mut bytes, mut outcome) = (ImageBuilder::from_image(&image), 0, Ok(()));
    let mut place = before.place;
    let apply = |batch: RecordBatch<'_>| {
        if outcome.is_err() {
            return;
        }
        let applied = if batch.is_control() {
            voters.apply_batch(&batch)
        } else {
            builder.apply_batch(&batch).map(drop)
        };
        outcome = applied.with_context(|| format!("metadata log at offset {}", batch.base_offset()));
        last_timestamp = batch.max_timestamp();
        bytes += u64::try_from(batch.size()).unwrap_or(0);
        place = place_behind(place, &batch);
    };
    log.replay(before.place.end, apply).await?;
    let (is_in_transaction, image) = (builder.is_in_transaction(), builder.build());
    // A record that cannot be read is no damage if a later release has written it.
    LaterRelease::check_image(&image)?;
    outcome?;
    let has_others = !is_alone(&members_with(&voters, me)?, me);
    let snapshot = Snapshot { image, voters, last_timestamp, index: place.index };
    let replayed =
        Replayed { from: before.from, snapshot, bytes, is_in_transaction, place, entries: Vec::new() };
    Ok((replayed, has_others))
}

/// With the batches behind the snapshot as entries, of which the quorum has to say how far they count.
async fn replay_entries<E: Effects>(log: &Rc<Log<E>>, before: Replayed) -> anyhow::Result<Replayed> {
    let (mut place, mut entries, mut outcome) = (before.place, Vec::new(), Ok(()));
    let mut later = None;
    let add = |batch: RecordBatch<'_>| {
        if let Err(error) = LaterRelease::check_batch(&batch) {
            later = Some(error);
        }
        place = place_behind(place, &batch);
        match payload_of(&batch) {
            Ok(payload) => entries.push(Entry { index: place.index, term: place.term, payload }),
            Err(error) => outcome = Err(error),
        }
    };
    log.replay(before.place.end, add).await?;
    if let Some(error) = later {
        return Err(error.into());
    }
    outcome.context("the metadata log")?;
    Ok(Replayed { entries, ..before })
}

/// The quorum connects to its members before it knows whether their registrations are committed.
fn learn_recent_listeners(dialer: &Dialer, entries: &[Entry]) {
    for entry in entries {
        let Payload::Records(bytes) = &entry.payload else { continue };
        for batch in model::batches(bytes).flatten() {
            for broker in crate::metadata::registrations_in(&batch) {
                broker.endpoints.iter().for_each(|it| dialer.learn(&it.listener, &it.host, it.port));
            }
        }
    }
}

pub(super) fn place_behind(before: Place, batch: &RecordBatch<'_>) -> Place {
    Place { index: before.index + 1, term: term_of(batch.leader_epoch()).max(1), end: batch.next_offset() }
}

fn payload_of(batch: &RecordBatch<'_>) -> anyhow::Result<Payload> {
    let bytes = Bytes::copy_from_slice(batch.bytes());
    if !batch.is_control() {
        return Ok(Payload::Records(bytes));
    }
    if is_term_start(batch)? {
        return Ok(Payload::TermStart(bytes));
    }
    let mut voters = VoterRecords::default();
    voters.apply_batch(batch)?;
    Ok(Payload::Members { members: voters.membership()?, record: bytes })
}

/// The members on record, and this node: a snapshot may be older than its place among them.
fn members_with(voters: &VoterRecords, me: &Identity) -> anyhow::Result<Membership> {
    let mut members = voters.membership()?;
    let voter = voter_of(me)?;
    if members.voters.is_empty() {
        members.voters.insert(voter);
    } else if !members.voters.contains(&voter) {
        members.learners.insert(voter);
    }
    Ok(members)
}

fn is_alone(members: &Membership, me: &Identity) -> bool {
    members.learners.is_empty() && members.voters.iter().copied().eq(VoterId::of(me.directory))
}

pub(super) fn term_of(epoch: LeaderEpoch) -> u64 {
    u64::try_from(epoch.0).unwrap_or(0)
}

fn is_disk_full(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(StorageError::is_disk_full)
}

/// What everybody is told whose change was proposed to a log that has failed.
pub(super) fn failed() -> ControllerError {
    let message = "The metadata log could not be written; see the broker's log.";
    ControllerError::new(ErrorCode::KafkaStorageError, message)
}

/// The term and vote in the quorum state file.
async fn recover_ballot<E: Effects>(
    effects: &E,
    file: &SmallFile,
    is_alone: bool,
    generations: Option<&Generations>,
) -> anyhow::Result<Ballot> {
    Ok(match read_ballot(effects.disk(), file).await? {
        KnownBallot::None => Ballot::default(),
        KnownBallot::Newest(epoch, vote) => Ballot { term: term_of(epoch), vote: vote.and_then(VoterId::of) },
        KnownBallot::Damaged if is_alone => {
            // It has promised nothing to others, and the log has all epochs that count.
            tracing::warn!(path = %file.path().display(), "the quorum state file is damaged; rewriting it");
            Ballot::default()
        }
        KnownBallot::Damaged => {
            let generations = generations.with_context(|| format!("{} is damaged", file.path().display()))?;
            tracing::warn!(path = %file.path().display(), "the quorum state file is damaged; this node votes again only in a term that the other voters have not reached");
            generations.check().note_lost_metadata();
            Ballot::default()
        }
    })
}
