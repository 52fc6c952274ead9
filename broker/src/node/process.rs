//! `millrace serve` as a process: real shards, signals, the admin listener and the banner.

use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Context;
use futures_util::future::{Either, select};
use runtime::injector::{Injector, InjectorPort, injector};
use runtime::signal::{Signal, Signals};
use runtime::{Clock, Effects, UringEffects, run_shards_on};

use crate::cli::preflight::{Preflight, Prepared};
use crate::cli::start_plan::StartPlan;
use crate::cli::{Banner, DataPlace, IoMode, QueueBanner};
use crate::config::{BrokerConfig, StaticSettings, effective_settings};
use crate::logging::{self, LogFormat, Loggers};
use crate::metrics::{AdminServer, Readiness, StatsBoard};
use crate::node::blocked_threads::{self, Watch};
use crate::node::exposure::Exposed;
use crate::node::join::Interrupted;
use crate::node::queue_ports::{self, Port, Served};
use crate::node::shard::Shard;
use crate::node::start::{ShardPorts, StartOptions, bring_up, shard_ports, start_first_unless, start_other};
use crate::node::stats_publisher::{announce_ready, publish};
use crate::node::stop::take_down;
use crate::node::supervisor;

/// Messages that one shard may have on their way to another; a full ring holds back the sender. Each takes some 90 bytes of the
/// ring, and every pair of shards has two rings.
const MESH_CAPACITY: usize = 256;

/// The process's exit code when a shard other than the first cannot start.
pub const EXIT_SHARD_FAILED: i32 = 71;

/// What every shard's thread gets.
#[derive(Clone)]
struct Start {
    options: StartOptions,
    board: Arc<StatsBoard>,
    readiness: Readiness,
    ports: Arc<Mutex<Vec<Option<ShardPorts<UringEffects>>>>>,
    queue_ports: Arc<[Port]>,
    banner: Arc<Banner>,
    log_format: LogFormat,
    /// Where the first shard hears that the process has been told to end.
    stop: Arc<Mutex<Option<InjectorPort<Signal>>>>,
    shards: usize,
    /// Reports a disk that holds up the start, and later the stop.
    watch: Arc<Mutex<Option<Watch>>>,
    /// Why the broker did not come up.
    failure: Arc<Mutex<Option<anyhow::Error>>>,
}

/// Serve until one of `signals` ends the process. `join` is as in [`StartOptions`].
///
/// # Errors
/// What keeps the broker from starting, in words for its owner.
// With `inline`, the broker is compiled for io_uring only in a crate that calls this. The simulator's build skips that work.
#[inline]
pub fn serve(
    config: BrokerConfig,
    signals: Signals,
    loggers: Arc<Loggers>,
    log_format: LogFormat,
    join: Vec<(String, u16)>,
) -> anyhow::Result<()> {
    let watch = Arc::new(Mutex::new(Some(blocked_threads::watch("start"))));
    let preflight = Preflight::run(config, !join.is_empty(), false);
    preflight.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let prepared = preflight.accept()?;
    let options = prepared.shard_options();
    let Prepared { plan: StartPlan { config, cores, memory }, takeover, listen, descriptors } = prepared;
    let (config, read_cache_bytes) = (&config, memory.read_cache_bytes);
    super::securing::start(config, &listen)?;
    takeover.save()?;
    tell_settings(config);
    let readiness = Readiness::default();
    let board = Arc::new(StatsBoard::new(cores.list.len()));
    let admin = match config.admin_listen() {
        Some(address) => {
            let started = AdminServer::with_security(address, Arc::clone(&board), readiness.clone(), config);
            Some(started.with_context(|| format!("cannot listen on {address} for admin HTTP"))?)
        }
        None => None,
    };
    let banner = Banner {
        version: crate::cli::VERSION,
        cores: cores.clone(),
        memory: memory.clone(),
        data: data_places(config).map_err(anyhow::Error::msg)?,
        listeners: Vec::new(),
        admin: admin.as_ref().map(|admin| super::admin_access::shown_address(config, admin.local_addr())),
    };
    let shards = cores.list.len();
    for bucket in
        config.remote().map(|it| &**it).into_iter().chain(config.restore_source().map(|it| &it.storage))
    {
        bucket.start(shards).context("cannot start the threads for the bucket")?;
    }
    let ports = shard_ports(shards, MESH_CAPACITY).into_iter().map(Some).collect();
    let start = Start {
        options: StartOptions {
            config: Arc::new(config.clone()),
            listen,
            lock: true,
            descriptors,
            read_cache_bytes,
            loggers,
            join,
        },
        board,
        readiness,
        ports: Arc::new(Mutex::new(ports)),
        queue_ports: queue_ports::reserve(config, descriptors)?.into(),
        banner: Arc::new(banner),
        log_format,
        stop: Arc::default(),
        shards,
        watch: Arc::clone(&watch),
        failure: Arc::default(),
    };
    let failure = Arc::clone(&start.failure);
    let (stop, stopped) = injector(1);
    *start.stop.lock().unwrap_or_else(PoisonError::into_inner) = Some(stopped);
    std::thread::Builder::new().name("signals".into()).spawn(move || pass_on(&signals, &stop))?;
    let running = run_shards_on(config.io_backend(), options, move |index, effects| {
        run_shard(index, effects, start.clone())
    })
    .context("cannot start a shard; run `millrace doctor` to check this machine")?;
    running.join();
    config.security().audit.iter().for_each(|audit| audit.flush());
    let failure = failure.lock().unwrap_or_else(PoisonError::into_inner).take();
    failure.map_or(Ok(()), Err)
}

/// Try how the log directories can be written and read. Without the one of the metadata log there is no start.
fn data_places(config: &BrokerConfig) -> Result<Vec<DataPlace>, String> {
    let probe = |path: &Path| match IoMode::probe(path) {
        Err(problem) if path == config.metadata_log_dir() => Err(problem),
        // The start tells what follows from it.
        probed => Ok(DataPlace { path: path.to_owned(), io_mode: probed.ok() }),
    };
    config.all_log_dirs().map(probe).collect()
}

/// Tell the first shard about the first signal. Further ones change nothing: supervisors and terminals send several.
fn pass_on(signals: &Signals, stop: &Injector<Signal>) {
    let mut told = false;
    while let Ok(signal) = signals.wait() {
        if told {
            tracing::warn!(
                signal = signal.name(),
                "already shutting down; SIGKILL stops the broker immediately, and the next start then recovers its logs"
            );
        } else {
            // Nobody takes it if the broker ends of itself.
            let _ending = stop.try_send(signal);
            told = true;
        }
    }
}

/// Log the settings that differ from their defaults, without the credentials in URLs.
fn tell_settings(config: &BrokerConfig) {
    let settings: Vec<String> = effective_settings(config, &StaticSettings::default())
        .into_iter()
        .filter(|setting| !setting.is_default)
        .map(|setting| format!("{}={}", setting.name, logging::without_secrets(&setting.value)))
        .collect();
    tracing::info!(settings = settings.join(" "), "settings that are not defaults");
}

async fn run_shard(index: usize, effects: UringEffects, start: Start) {
    let ports = {
        let mut ports = start.ports.lock().unwrap_or_else(PoisonError::into_inner);
        ports[index].take().expect("each shard takes its own ports once")
    };
    let outcome = if index == 0 {
        run_first(effects, &start, ports).await
    } else {
        run_other(index, effects, &start, ports).await
    };
    if let Err(error) = outcome {
        if index != 0 {
            // The others wait for this shard and would never come up.
            logging::tell(start.log_format, &format!("shard {index} cannot start: {error:#}"));
            logging::flush();
            std::process::exit(EXIT_SHARD_FAILED);
        }
        start.failure.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
    }
}

async fn run_first(
    effects: UringEffects,
    start: &Start,
    ports: ShardPorts<UringEffects>,
) -> anyhow::Result<()> {
    let stop = start.stop.lock().unwrap_or_else(PoisonError::into_inner).take();
    let stop = stop.expect("the first shard starts once");
    let stopped = async || {
        let signal = stop.recv().await;
        tracing::info!(signal = signal.map(Signal::name), "shutting down");
    };
    let set_watch = |watch| *start.watch.lock().unwrap_or_else(PoisonError::into_inner) = watch;
    super::ballast::release_at_start(&effects, &start.options.config).await;
    let shard = match start_first_unless(stopped(), effects, &start.options, ports, start.shards).await {
        Err(error) if error.is::<Interrupted>() => return Ok(()),
        started => started?,
    };
    spawn_publisher(&shard, start);
    shard.services.effects.spawn(super::ballast::keep(Rc::clone(&shard.services)));
    let outcome = match open_listeners(&shard, start, stopped()).await {
        Ok(_served) => {
            announce_ready(&shard.services, &start.board, &start.readiness).await;
            supervisor::notify("READY=1");
            set_watch(None);
            let controller = shard.services.controller.as_ref().expect("shard 0 has the controller");
            match select(pin!(stop.recv()), pin!(controller.left_behind())).await {
                Either::Left((signal, _)) => {
                    tracing::info!(signal = signal.map(Signal::name), "shutting down");
                    Ok(())
                }
                Either::Right(_) => Err(anyhow::anyhow!(
                    "the metadata log has failed, so this node cannot vote or follow its cluster: repair the disk or replace it with an empty one, then restart the node"
                )),
            }
        }
        Err(error) if error.is::<Interrupted>() => Ok(()),
        Err(error) => Err(error),
    };
    start.readiness.set(false);
    supervisor::notify("STOPPING=1");
    set_watch(Some(blocked_threads::watch("stop")));
    let began = shard.services.effects.clock().now();
    take_down(&shard).await;
    tracing::info!(took_ms = shard.services.effects.clock().now().since(began).as_millis(), "shut down");
    outcome
}

/// Bring the broker up with all its listeners, and print the banner. It gives up waiting for a restore when `stop` completes.
async fn open_listeners<E: Effects>(
    shard: &Rc<Shard<E>>,
    start: &Start,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<Served> {
    let bound = bring_up(shard, &start.options).await?;
    Box::pin(super::formatted::add_users(&shard.services)).await?;
    let restored =
        crate::backup::until_restored(&shard.services, || supervisor::notify("EXTEND_TIMEOUT_USEC=60000000"));
    match select(pin!(restored), pin!(stop)).await {
        Either::Left((outcome, _)) => outcome?,
        Either::Right(_) => return Err(Interrupted.into()),
    }
    Box::pin(crate::management::load_definitions(&shard.services)).await?;
    let served = queue_ports::serve(shard, &start.queue_ports).await?;
    let banner =
        Banner { listeners: bound.iter().map(ToString::to_string).collect(), ..(*start.banner).clone() };
    let queues = QueueBanner {
        addresses: &served.addresses,
        guest: start.options.config.security().guest(),
        is_mqtt_open: start.options.config.mqtt_allows_anonymous(),
        has_oidc: start.options.config.has_console_oidc(),
    };
    let exposed = shard.services.extension(|| Exposed::new(&start.options.config, &bound, &served.addresses));
    let open = exposed
        .open(&shard.services)
        .into_iter()
        .map(|(listener, what)| format!("{listener} {what}, and other machines can reach it"));
    match start.log_format {
        LogFormat::Text => {
            let warnings = open.fold(String::new(), |all, line| format!("{all}  warning    {line}\n"));
            logging::say(&format!("{banner}{queues}{warnings}"));
        }
        LogFormat::Json => {
            banner.log_with(&queues);
            open.for_each(|line| tracing::warn!("{line}"));
        }
    }
    Ok(served)
}

async fn run_other(
    index: usize,
    effects: UringEffects,
    start: &Start,
    ports: ShardPorts<UringEffects>,
) -> anyhow::Result<()> {
    let Some(shard) = start_other(index, effects, &start.options, ports).await? else { return Ok(()) };
    spawn_publisher(&shard, start);
    shard.connections.ended.notified().await;
    Ok(())
}

#[inline] // As `serve`.
fn spawn_publisher(shard: &Rc<Shard<UringEffects>>, start: &Start) {
    let services = Rc::clone(&shard.services);
    let (effects, board) = (services.effects.clone(), Arc::clone(&start.board));
    let read_cache_bytes = start.options.read_cache_bytes;
    let executor = move || effects.stats().executor;
    shard.services.effects.spawn(publish(services, read_cache_bytes, board, executor));
}
