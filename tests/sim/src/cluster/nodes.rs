//! The brokers of a cluster: each on a node of its own, started again whenever it has ended, on another number of shards.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use broker::config::BrokerConfig;
use broker::node::shard::Shard;
use broker::node::simulated::READ_CACHE_BYTES;
use model::NodeId;
use runtime::sim::{OpKind, SimEffects};
use runtime::{Clock, Effects};
use storage::LogDir;

use super::rot::Rot;
use super::stage::Stage;
use super::{progress, rule};
use crate::instances::{self, take_down};

/// One broker over all its lives.
pub(crate) struct Node {
    stage: Rc<Stage>,
    pub(crate) name: String,
    pub(crate) id: NodeId,
    /// Where its data is.
    dir: Cell<&'static str>,
    settings: BTreeMap<String, String>,
    has_many_shards: bool,
    /// The brokers of its cluster, if there are others.
    join: Vec<(String, u16)>,
    rng: RefCell<fastrand::Rng>,
    life: RefCell<Life>,
    has_started: Cell<bool>,
    /// It is to stay down for now.
    pub(crate) is_held_down: Cell<bool>,
    /// Damage to its logs.
    rotten: RefCell<Vec<Rot>>,
}

/// What a broker is doing.
enum Life {
    Down,
    Starting,
    Running(Rc<Shard<SimEffects>>),
    Stopping,
    /// It has ended by itself, or refused to start.
    Ended(String),
}

/// The one log directory that these brokers have.
fn directory(shard: &Shard<SimEffects>) -> &LogDir {
    shard.services.logs.all()[0].dir()
}

/// The name of a node by its number.
pub(crate) fn name_of(number: usize) -> String {
    format!("broker-{}", number + 1)
}

impl Node {
    /// Its limit on open files.
    pub(crate) const fn descriptors(&self) -> usize {
        if self.has_many_shards { DESCRIPTORS * MANY_SHARDS / SHARDS_MAX } else { DESCRIPTORS }
    }

    pub(crate) fn new(
        stage: &Rc<Stage>,
        number: usize,
        settings: &BTreeMap<String, String>,
        seed: u64,
    ) -> Rc<Self> {
        let mut settings = settings.clone();
        settings.insert("node.id".into(), (number + 1).to_string());

        let all = stage.brokers.iter().filter(|_| stage.brokers.len() > 1);
        Rc::new(Self {
            join: all.map(|address| (address.ip().to_string(), address.port())).collect(),
            stage: Rc::clone(stage),
            name: name_of(number),
            id: NodeId(i32::try_from(number + 1).expect("few brokers")),
            dir: Cell::new(DATA_DIR),
            settings,
            has_many_shards: super::several::has_many_shards(seed - number as u64),
            rng: RefCell::new(fastrand::Rng::with_seed(seed)),
            life: RefCell::new(Life::Down),
            has_started: Cell::new(false),
            is_held_down: Cell::new(false),
            rotten: RefCell::default(),
        })
    }

    /// Keep the broker running for as long as the run lasts, as a supervisor does.
    pub(crate) async fn supervise(self: Rc<Self>) {
        let clock = self.stage.world.clock();
        loop {
            self.look_after();
            clock.sleep_until(clock.now() + SUPERVISION).await;
        }
    }

    fn look_after(self: &Rc<Self>) {
        if !self.stage.world.is_up(&self.name) && !matches!(self.life.replace(Life::Down), Life::Down) {
            // It was cut off in the midst of an operation of its disk.
            self.stage.oracle.tell(|| format!("{} has lost power", self.name));
            self.stage.oracle.lost_power();
        }
        let ended = match &*self.life.borrow() {
            Life::Down => !self.is_held_down.get(),
            Life::Ended(_) => !self.is_held_down.get(),
            // A directory that has failed takes no more writes until it is opened again.
            Life::Running(shard) => directory(shard).is_failed(),
            Life::Starting | Life::Stopping => false,
        };
        if ended {
            progress::check_fault(&self.stage, self);
            self.kill();
            self.start();
        }
    }

    /// Why the broker has ended by itself, or takes no more writes.
    pub(crate) fn failure(&self) -> Option<String> {
        match &*self.life.borrow() {
            Life::Ended(why) if why != STOPPED => Some(why.clone()),
            Life::Running(shard) => directory(shard).failure().map(|error| error.to_string()),
            _ => None,
        }
    }

    /// Why the broker is not there, if it is not.
    pub(crate) fn trouble(&self) -> Option<String> {
        match &*self.life.borrow() {
            Life::Running(_) => None,
            Life::Ended(why) => Some(why.clone()),
            Life::Down => Some("it is down".into()),
            Life::Starting => Some("it still starts".into()),
            Life::Stopping => Some("it still stops".into()),
        }
    }

    /// The partitions that it says it cannot serve as it should, and why.
    pub(crate) fn offline(&self) -> Vec<String> {
        let partitions = self.running().map(|shard| shard.services.replicas.offline().some(usize::MAX));
        partitions.into_iter().flatten().map(|it| format!("{}: {}", it.name, it.reason)).collect()
    }

    /// Its first shard, while it runs.
    pub(crate) fn running(&self) -> Option<Rc<Shard<SimEffects>>> {
        match &*self.life.borrow() {
            Life::Running(shard) => Some(Rc::clone(shard)),
            _ => None,
        }
    }

    /// Whether it runs, and its quorum has three voters or more.
    pub(crate) fn knows_three_voters(&self) -> bool {
        let controller = self.running().and_then(|shard| shard.services.controller.clone());
        controller.is_some_and(|it| it.log_progress().voters.len() >= 3)
    }

    /// Whether it is the active controller.
    pub(crate) fn controls(&self) -> bool {
        let shard = self.running();
        shard.is_some_and(|shard| shard.services.controller.as_ref().is_some_and(|it| it.leads()))
    }

    /// End the process; what the kernel has been given survives.
    pub(crate) fn kill(&self) {
        self.stage.unsettle();
        self.life.replace(Life::Down);
        self.stage.world.kill(&self.name);
        self.stage.rule.borrow_mut().ended(self.id);
    }

    /// Give it an empty disk, unless something is on this one alone, or the quorum cannot do without it.
    pub(crate) fn wipe(&self, brokers: &[Rc<Self>]) {
        let image = self.stage.rule.borrow().image();
        // A new voter counts only for the brokers that know its promotion to be committed.
        let knows_three_voters = |node: &Rc<Self>| {
            let controller = node.running().and_then(|shard| shard.services.controller.clone());
            controller.is_none_or(|it| it.log_progress().voters.len() >= 3)
        };
        if self.running().is_some()
            && brokers.iter().all(knows_three_voters)
            && image.partitions_on(self.id).all(|(.., it)| it.record().durable.copies > 1)
        {
            self.stage.oracle.tell(|| format!("{} loses its disk", self.name));
            self.dir.set("/other");
            self.cut_power();
        }
    }

    /// Cut the power.
    pub(crate) fn cut_power(&self) {
        self.stage.unsettle();
        self.stage.world.crash(&self.name);
        self.stage.oracle.lost_power();
        self.life.replace(Life::Down);
    }

    /// Have the broker end in order. Nothing happens if it does not run.
    pub(crate) fn stop(self: &Rc<Self>) {
        let Some(shard) = self.running() else { return };
        self.stage.unsettle();
        self.life.replace(Life::Stopping);
        let node = Rc::clone(self);
        shard.services.effects.clone().spawn(async move {
            take_down(&shard).await;
            node.stage.oracle.tell(|| format!("{} has stopped", node.name));
            node.life.replace(Life::Ended(STOPPED.into()));
        });
    }

    /// Whether it is about to end in order.
    pub(crate) fn is_stopping(&self) -> bool {
        matches!(&*self.life.borrow(), Life::Stopping)
    }

    /// Whether it has ended in order.
    pub(crate) fn has_stopped(&self) -> bool {
        matches!(&*self.life.borrow(), Life::Ended(why) if why == STOPPED)
    }

    /// Damage a log while the broker is down.
    pub(crate) fn rot(&self, choice: usize) {
        let Some(rot) = Rot::set_in(&self.stage.world.disk(&self.name), choice) else { return };
        self.stage.oracle.tell(|| format!("{}: {rot}", self.name));
        self.rotten.borrow_mut().push(rot);
    }

    /// End all faults of its disk, and have it as it would be without them.
    pub(crate) fn mend(&self) {
        let disk = self.stage.world.disk(&self.name);
        disk.clear_faults();
        // A power cut that was still to come does not.
        disk.crash_at(OpKind::Any, u64::MAX);
        self.rotten.take().iter().rev().for_each(|rot| rot.mend(&disk));
    }

    fn start(self: &Rc<Self>) {
        let shards = self.rng.borrow_mut().usize(1..=SHARDS_MAX);
        let shards = if self.has_many_shards { MANY_SHARDS + 1 - shards } else { shards };
        self.life.replace(Life::Starting);
        self.stage.ledger.borrow_mut().clocks.broker_started(self.id);
        self.stage.oracle.tell(|| format!("{} starts with {shards} shards", self.name));
        let effects = self.stage.world.node(&self.name);
        let node = Rc::clone(self);
        effects.clone().spawn(async move {
            let life = match node.open(effects, shards).await {
                Ok(shard) => {
                    node.stage.oracle.tell(|| format!("{} is up", node.name));
                    // It may have missed a step of its clock while it started.
                    node.stage.ledger.borrow_mut().clocks.broker_started(node.id);
                    node.stage.shards.borrow_mut().push(Rc::downgrade(&shard.services));
                    node.stage.logs.borrow_mut().push(Rc::downgrade(&shard.services.logs));
                    if node.stage.brokers.len() > 1 {
                        shard
                            .services
                            .call_all(|shard| async move { shard.effects.clone().spawn(rule::watch(shard)) })
                            .await;
                    }
                    Life::Running(shard)
                }
                Err(why) => {
                    node.stage.oracle.tell(|| format!("{} does not start: {why}", node.name));
                    Life::Ended(why)
                }
            };
            node.life.replace(life);
        });
    }

    async fn open(
        self: &Rc<Self>,
        effects: SimEffects,
        shards: usize,
    ) -> Result<Rc<Shard<SimEffects>>, String> {
        let is_first = !self.has_started.replace(true);
        let own = self.settings.iter().filter(|(key, _)| is_first || !key.starts_with(UNTIL_RESTART));
        let own = own.map(|(key, value)| (key.trim_start_matches(UNTIL_RESTART).to_owned(), value.clone()));
        let settings = [("log.dirs".into(), self.dir.get().into())].into_iter().chain(own);
        let config = BrokerConfig::from_static(settings.collect()).map_err(|error| error.to_string())?;
        let ip = effects.net().ip();
        let buffers = self.memory_bytes() / 4 * 3 + READ_CACHE_BYTES;
        let shards = (0..shards).map(|_| effects.shard().with_buffers(buffers)).collect();
        let node = Rc::clone(self);
        // The process ends, since the others would wait for this shard.
        let fail = move |error| drop(node.life.replace(Life::Ended(format!("{error:#}"))));
        let started =
            instances::start(shards, config, ip, self.descriptors(), self.join.clone(), Rc::new(fail)).await;
        started.map(|(shard, _)| shard).map_err(|error| format!("{error:#}"))
    }

    /// Memory of each shard.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.settings[MEMORY_KEY].parse().expect("the plan gives a number")
    }
}

/// Where a broker has its data.
pub(crate) const DATA_DIR: &str = "/data";
/// The setting that says how much memory a shard has.
pub(crate) const MEMORY_KEY: &str = "millrace.memory.per.shard.bytes";
/// The prefix of a setting that a broker has only at its first start.
pub(crate) const UNTIL_RESTART: &str = "until-restart:";
/// Why a broker has ended that was told to.
const STOPPED: &str = "it was stopped";
/// Files and connections that a broker may have.
const DESCRIPTORS: usize = 256;
const SHARDS_MAX: usize = 3;
const MANY_SHARDS: usize = 16;
/// How often somebody looks whether a broker runs.
const SUPERVISION: Duration = Duration::from_millis(50);
