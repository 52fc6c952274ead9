//! The I/O of the [`RollbackCheck`]: each log directory's `generation` file, the exchange with other nodes, and the effect on this
//! node's member of the quorum. `node::rollback` decides when each happens.
//!
//! Both requests are a [`LeaderRequest::Client`] with a negative API key, which an older node refuses.

use std::cell::{Cell, RefCell, RefMut};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::lock::Mutex;
use model::{DirectoryId, NodeId, Offset};
use net::protocol::ErrorCode;
use replication::link::{self, LeaderReply, LeaderRequest, decode, encode};
use replication::quorum::Position;
use replication::rollback::{Admission, Member, RollbackCheck};
use runtime::sync::Notify;
use runtime::{Clock, Disk, Effects};
use storage::{DirIdentity, LogDir, LogDirs};

use super::metadata_log::term_of;
use super::small_file::SmallFile;
use super::snapshots::newest_intact;
use super::{Admitted, Controller, ControllerHost};
use crate::metadata::{QuorumMember, Snapshot, SnapshotId};
use crate::peers::RequestLine;
use crate::peers::api_keys::{GENERATIONS_API_KEY, SNAPSHOT_API_KEY};

/// Why a node neither runs nor starts.
pub(crate) const DIVERGED: &str = "this node has metadata that the rest of its cluster has lost: another node was restored from an \
    older copy, and the cluster continued before this node was back. Move this node's log directories aside and start it with \
    empty ones, or restore the cluster again and start this node first";

/// The name of the file. A directory has it once its broker has been in a cluster.
pub(crate) const GENERATION_FILE: &str = "generation";
const FILE_BYTES_MAX: u64 = 64 << 20;
const REREADS_MAX: usize = 3;
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(1);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// A node's rollback check with its files. Lives on shard 0.
pub(crate) struct Generations {
    check: RefCell<RollbackCheck>,
    /// Each with its file, and the lock that keeps the writes in the order in which the check has issued them.
    dirs: Vec<(Arc<LogDir>, SmallFile, Mutex<()>)>,
    /// Rises whenever there is a new generation to report.
    pub(crate) version: Cell<u64>,
    /// An exchange or a write has ended.
    pub(crate) changed: Notify,
    /// The position whose members the check was given last.
    members_at: Cell<Option<Position>>,
}

impl Generations {
    /// Read the files of all open directories.
    pub(crate) async fn open<E: Effects>(effects: &E, node: NodeId, dirs: &LogDirs) -> Rc<Self> {
        let (mut files, mut opened) = (Vec::new(), Vec::new());
        for dir in dirs.all() {
            let (file, content) =
                (SmallFile::new(dir.path().join(GENERATION_FILE)), read(effects, dir.path()).await);
            if link::open(content.clone()).is_ok() {
                file.note_read(content.to_vec());
            }
            files.push((dir.directory_id(), content));
            opened.push((Arc::clone(dir), file, Mutex::new(())));
        }
        let incarnation = effects.random();
        Rc::new(Self {
            check: RefCell::new(RollbackCheck::new(node, dirs.metadata().directory_id(), files, incarnation)),
            dirs: opened,
            version: Cell::new(0),
            changed: Notify::new(),
            members_at: Cell::new(None),
        })
    }

    /// Whether the directory of a metadata log has belonged to a cluster of several nodes, whatever is left of that log.
    pub(crate) async fn is_of_cluster<E: Effects>(effects: &E, path: &Path, identity: &DirIdentity) -> bool {
        let files = vec![(identity.directory, read(effects, path).await)];
        RollbackCheck::new(identity.node_id, identity.directory, files, 0).other_members().next().is_some()
    }

    /// The state machine.
    pub(crate) fn check(&self) -> RefMut<'_, RollbackCheck> {
        self.check.borrow_mut()
    }

    /// Whether the quorum had other members when this node last knew.
    pub(crate) fn has_peers(&self) -> bool {
        self.check().other_members().next().is_some()
    }

    /// Whether the node has peers, also if only the newest intact snapshot in the metadata log's directory says so. Damage that
    /// stops a start may have taken the `generation` file too.
    pub(crate) async fn find_peers<E: Effects>(&self, effects: &E, log_dir: &Path) -> bool {
        if !self.has_peers()
            && let Some((id, snapshot)) = newest_intact(effects.disk(), log_dir).await
        {
            recall_members(&mut self.check(), id, &snapshot);
        }
        self.has_peers()
    }

    /// Start the writes that are due. A directory whose disk hangs delays no other.
    pub(crate) fn store_in_background<E: Effects>(self: &Rc<Self>, effects: &E, is_period_over: bool) {
        for (place, (dir, _, writing)) in self.dirs.iter().enumerate() {
            if !self.check().has_write(dir.directory_id(), is_period_over) || writing.try_lock().is_none() {
                continue;
            }
            let (generations, own) = (Rc::clone(self), effects.clone());
            effects.spawn(async move {
                if let Err(error) = generations.store(&own, place).await {
                    tracing::debug!(%error, "cannot write a log directory's generation; retrying");
                }
            });
        }
    }

    /// Write everything that has changed.
    ///
    /// # Errors
    /// A file cannot be written.
    pub(crate) async fn store_all<E: Effects>(&self, effects: &E) -> io::Result<()> {
        for place in 0..self.dirs.len() {
            self.store(effects, place).await?;
        }
        Ok(())
    }

    async fn store<E: Effects>(&self, effects: &E, place: usize) -> io::Result<()> {
        let (dir, file, writing) = &self.dirs[place];
        let _writing = writing.lock().await;
        let due = self.check().take_write(dir.directory_id());
        let Some((content, write)) = due.filter(|_| !dir.is_failed()) else { return Ok(()) };
        let written = file.write(effects.disk(), content.into()).await;
        if self.check().written(write, written.is_ok()) {
            self.version.update(|version| version + 1);
        }
        self.changed.notify_all();
        written
    }

    /// Write a directory's file again if it has changed on disk. Return the bytes verified, and 1 if it was damaged.
    pub(crate) async fn verify<E: Effects>(
        &self,
        effects: &E,
        directory: DirectoryId,
    ) -> anyhow::Result<(u64, u64)> {
        let found = self.dirs.iter().find(|(dir, ..)| dir.directory_id() == directory && !dir.is_failed());
        let Some((_, file, _)) = found else { return Ok((0, 0)) };
        // A start counts a file that it cannot read as damaged, whatever the cause.
        let stored = async { anyhow::Ok(effects.disk().read_file(file.path(), FILE_BYTES_MAX).await.ok()) };
        file.verify(effects.disk(), stored).await
    }

    /// Ask a node for a snapshot of the metadata. Returns nothing unless that node's log has all that this node had applied.
    pub(crate) async fn fetch_snapshot<E: Effects>(
        &self,
        effects: &E,
        line: &RequestLine<E>,
        (node_id, peer): (NodeId, &Member),
    ) -> Option<Admitted> {
        let body = encode(&self.check().applied());
        let reply = ask(effects, line, peer, (SNAPSHOT_API_KEY, body), SNAPSHOT_TIMEOUT).await;
        let (LeaderReply::Response { .. }, body) = reply? else { return None };
        let (end, file) = decode(body).ok()?;
        let snapshot = file.to_vec();
        let is_intact = effects.compute(move || Snapshot::decode(&file).is_ok()).await.ok()?;
        is_intact.then_some(Admitted { node_id, end, snapshot })
    }
}

impl<E: Effects> Controller<E> {
    /// Nothing if the controller was loaded without a check.
    pub(crate) const fn generations(&self) -> Option<&Rc<Generations>> {
        self.generations.as_ref()
    }

    /// Give the check the state of the quorum's member, and the member the check's decision.
    pub(crate) fn review_generations(&self) {
        let (Some(generations), quorum) = (&self.generations, self.log.quorum()) else { return };
        let observed = quorum.observed();
        let admission = {
            let mut check = generations.check();
            if generations.members_at.replace(Some(observed.applied)) != Some(observed.applied) {
                check.note_members(observed.applied, members_of(quorum.members()));
            }
            if quorum.has_diverged() && check.admission() != Admission::Diverged {
                check.note_diverged();
            }
            check.observe(observed);
            if let Some(node) = check.take_forked() {
                tracing::warn!(%node, "another node was restored from an older copy and rejoined before this node could tell it; records that only the two had may be lost");
            }
            check.admission()
        };
        quorum.follow_admission(admission);
    }

    /// Exchange statuses with a node. Returns whether it responded.
    pub(crate) async fn exchange_generations(&self, line: &RequestLine<E>, peer: &Member) -> bool {
        let Some(generations) = &self.generations else { return false };
        let status = generations.check().status_for(peer.node);
        let reply = ask(&self.effects, line, peer, (GENERATIONS_API_KEY, status), EXCHANGE_TIMEOUT).await;
        self.review_generations();
        let has_responded = match reply {
            Some((LeaderReply::Response { .. }, status)) => generations.check().hear(status).is_ok(),
            Some(_) => {
                generations.check().note_unaware(peer.node);
                true
            }
            None => false,
        };
        if !has_responded {
            generations.check().note_unreachable(peer.node);
        }
        self.review_generations();
        has_responded
    }

    /// A connection of its own for exchanges with one node.
    pub(crate) fn new_line(&self) -> RequestLine<E> {
        RequestLine::with_dialer(self.effects.clone(), Arc::clone(&self.me), Rc::clone(&self.dialer))
    }

    /// Respond to a request with one of the two API keys.
    pub(crate) async fn serve_generations<H: ControllerHost<E>>(
        &self,
        host: &H,
        api_key: i16,
        body: Bytes,
    ) -> (LeaderReply, Vec<Bytes>) {
        let response = match api_key {
            GENERATIONS_API_KEY => self.answer_status(body),
            _ => self.answer_fetch(host, body).await,
        };
        match response {
            Some(response) => (LeaderReply::Response { metadata_end: Offset::ZERO }, response),
            None => {
                let reason = "This node cannot serve the request.".to_owned();
                (LeaderReply::Refused { code: ErrorCode::InvalidRequest.code(), reason }, Vec::new())
            }
        }
    }

    fn answer_status(&self, status: Bytes) -> Option<Vec<Bytes>> {
        let generations = self.generations.as_ref()?;
        self.review_generations();
        let peer = generations.check().hear(status).ok()?;
        self.review_generations();
        generations.changed.notify_all();
        Some(vec![generations.check().status_for(peer)])
    }

    async fn answer_fetch<H: ControllerHost<E>>(&self, host: &H, body: Bytes) -> Option<Vec<Bytes>> {
        let (needed, _) = decode::<Position>(body).ok()?;
        if self.log.has_failed() || self.log.quorum().last_entry() < needed {
            return None;
        }
        let (id, file) = self.log.snapshot_for_joining(self.taken(), &host.config()).await.ok()?;
        Some(vec![encode(&(id.end, id.epoch)), file.into()])
    }
}

/// Give the check the members of a stored snapshot.
pub(crate) fn recall_members(check: &mut RollbackCheck, id: SnapshotId, snapshot: &Snapshot) {
    if let Ok(members) = snapshot.voters.members() {
        check.recall_members(Position::new(term_of(id.epoch), snapshot.index), members_of(members));
    }
}

pub(super) fn members_of([voters, learners]: [Vec<QuorumMember>; 2]) -> Vec<Member> {
    let member = |it: QuorumMember, votes| {
        Member::new(it.node_id, it.directory, it.endpoint.unwrap_or_default(), votes)
    };
    let voters = voters.into_iter().map(|voter| member(voter, true));
    voters.chain(learners.into_iter().map(|learner| member(learner, false))).collect()
}

async fn ask<E: Effects>(
    effects: &E,
    line: &RequestLine<E>,
    peer: &Member,
    (api_key, body): (i16, Bytes),
    timeout: Duration,
) -> Option<(LeaderReply, Bytes)> {
    let request = LeaderRequest::Client {
        api_key,
        api_version: 0,
        correlation_id: 0,
        client_id: None,
        is_of_broker: true,
    };
    let clock = effects.clock();
    let reply = {
        let asked = pin!(line.ask((peer.node, Some(peer.endpoint.clone())), request, body));
        clock.finish_by(clock.now() + timeout, asked).await
    };
    if reply.is_none() {
        line.end();
    }
    reply?.ok()
}

/// A directory's file. One that is missing or cannot be read is empty.
async fn read<E: Effects>(effects: &E, dir: &Path) -> Bytes {
    let path = dir.join(GENERATION_FILE);
    let mut content = effects.disk().read_file(&path, FILE_BYTES_MAX).await;
    // A bad read costs much more than another one.
    for _ in 0..REREADS_MAX {
        match &content {
            Ok(file) if link::open(file.clone().into()).is_ok() => break,
            Err(error) if error.kind() == ErrorKind::NotFound => break,
            _ => content = effects.disk().read_file(&path, FILE_BYTES_MAX).await,
        }
    }
    if let Err(error) = &content
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), %error, "cannot read the directory's generation; it may be taken for a restored copy");
    }
    content.unwrap_or_default().into()
}
