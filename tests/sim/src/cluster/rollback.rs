//! A broker is restored from an older copy of its directories, beside the faults of the plan.
//!
//! It is drawn from a random stream of its own. The restore happens only within the guarantee of docs/internals/rollback.md: the other
//! voters have stored a later generation, and every partition of the broker has a second durable copy.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use model::DirectoryId;
use replication::rollback::RollbackCheck;
use runtime::{Clock, Effects};

use super::conductor::OFFICE;
use super::disk_scenes::DiskScene;
use super::nodes::Node;
use super::plan::Plan;
use super::progress::AtWork;
use super::stage::Stage;

const FILE: &str = "generation";

struct Rollback {
    stage: Rc<Stage>,
    /// In the order in which they are considered for the restore.
    brokers: Vec<Rc<Node>>,
    /// The broker is stopped for the copy.
    is_stopped: bool,
    /// Which of two directories is restored; both if `None`.
    only: Option<usize>,
    /// Another broker goes down and leaves the ISRs this long before the restore. The third one, which has everything, returns last.
    lag_ms: Option<u64>,
}

/// One directory of a copy.
struct Copied {
    id: DirectoryId,
    path: PathBuf,
    files: Vec<(PathBuf, Vec<u8>)>,
}

/// Begin the rollback, if this run has one.
pub(super) fn start(stage: &Rc<Stage>, plan: &Plan, brokers: &[Rc<Node>], running: &AtWork) {
    if !DiskScene::Rollback.is_in(plan) {
        return;
    }
    let mut rng = fastrand::Rng::with_seed(plan.seed.rotate_left(24) ^ 0x726f_6c6c);
    let mut brokers = brokers.to_vec();
    rng.shuffle(&mut brokers);
    let rollback = Rollback {
        stage: Rc::clone(stage),
        brokers,
        is_stopped: rng.bool(),
        only: rng.bool().then(|| rng.usize(0..2)),
        lag_ms: (rng.u8(0..3) > 0).then(|| rng.u64(100..800)),
    };
    let at_ms = rng.u64(0..=plan.trouble_ms / 4);
    stage.world.node(OFFICE).spawn(running.clone().during("the rollback".into(), async move {
        let _skipped = rollback.run(at_ms).await;
    }));
}

impl Rollback {
    async fn run(&self, at_ms: u64) -> Option<()> {
        self.pause(at_ms).await?;
        let node = loop {
            match self.brokers.iter().find(|node| self.is_dispensable(node)) {
                Some(node) => break node,
                None => self.pause(100).await?,
            }
        };
        let others: Vec<&Rc<Node>> = self.brokers.iter().filter(|other| other.id != node.id).collect();
        let mut homes = Vec::new();
        for other in &others {
            homes.push(self.directories(other).await?.swap_remove(0));
        }
        let copy = self.copy(node).await?;
        for (other, home) in others.iter().zip(&homes) {
            self.until_noticed_by(other, home, node, &copy).await?;
        }
        self.stage.disturb();
        if let Some(lag_ms) = self.lag_ms {
            others[0].is_held_down.set(true);
            others[0].kill();
            while self.stage.rule.borrow().image().broker(others[0].id).is_some_and(|it| it.is_active()) {
                self.pause(20).await?;
            }
            self.pause(lag_ms).await?;
            others[0].is_held_down.set(false);
        }
        self.is_dispensable(node).then_some(())?;
        let paths: Vec<&Path> = copy.iter().map(|it| &*it.path).collect();
        self.stage.oracle.tell(|| format!("{}: {paths:?} restored from the copy", node.name));
        node.cut_power();
        copy.iter().for_each(|it| self.stage.world.disk(&node.name).restore(&it.path, &it.files));
        if self.lag_ms.is_some() {
            others[1].is_held_down.set(true);
            others[1].cut_power();
            self.pause(3_000).await;
            others[1].is_held_down.set(false);
        }
        Some(())
    }

    async fn copy(&self, node: &Rc<Node>) -> Option<Vec<Copied>> {
        let mut directories = self.directories(node).await?;
        if let Some(only) = self.only.filter(|_| directories.len() > 1) {
            directories = vec![directories.swap_remove(only)];
        }
        if self.is_stopped {
            self.stage.disturb();
            node.is_held_down.set(true);
            node.stop();
            while node.is_stopping() {
                self.pause(1).await?;
            }
            node.is_held_down.set(false);
        }
        self.stage.oracle.tell(|| format!("{} is copied", node.name));
        let disk = self.stage.world.disk(&node.name);
        Some(directories.into_iter().map(|(id, path)| Copied { id, files: disk.copy(&path), path }).collect())
    }

    /// The directories of a broker once it runs and knows three voters; that of the metadata log comes first.
    async fn directories(&self, node: &Node) -> Option<Vec<(DirectoryId, PathBuf)>> {
        loop {
            if let Some(shard) = node.running().filter(|_| node.knows_three_voters()) {
                let dirs = shard.services.logs.dirs().all().iter();
                return Some(dirs.map(|dir| (dir.directory_id(), dir.path().to_owned())).collect());
            }
            self.pause(20).await?;
        }
    }

    /// Wait until a witness has written evidence against the copy twice, since a power cut may undo its last write.
    async fn until_noticed_by(
        &self,
        witness: &Node,
        (home, path): &(DirectoryId, PathBuf),
        node: &Node,
        copy: &[Copied],
    ) -> Option<()> {
        let is_noticed = |file: &Vec<u8>| {
            let check = RollbackCheck::new(witness.id, *home, vec![(*home, file.clone().into())], 0);
            copy.iter().all(|dir| {
                let file = dir.files.iter().find(|(path, _)| *path == dir.path.join(FILE));
                let file = file.map(|(_, content)| content.clone()).unwrap_or_default();
                check.has_evidence_against(&RollbackCheck::new(
                    node.id,
                    dir.id,
                    vec![(dir.id, file.into())],
                    0,
                ))
            })
        };
        let mut first = None;
        loop {
            let file = self.stage.world.disk(&witness.name).read(path.join(FILE)).filter(is_noticed);
            if file.is_some() && first.is_some() && file != first {
                return Some(());
            }
            first = file;
            self.pause(20).await?;
        }
    }

    fn is_dispensable(&self, node: &Node) -> bool {
        let image = self.stage.rule.borrow().image();
        image.partitions_on(node.id).all(|(.., it)| it.record().durable.copies > 1)
    }

    /// Returns `None` if all faults are over by then.
    async fn pause(&self, ms: u64) -> Option<()> {
        self.stage.world.clock().sleep(Duration::from_millis(ms)).await;
        (!self.stage.is_healed()).then_some(())
    }
}
