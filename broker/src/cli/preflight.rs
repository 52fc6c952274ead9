//! What a start checks before its shards run. `serve` refuses if any check fails, and `doctor` prints all findings. Nothing is left changed.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use runtime::probe::{Finding, Resources, Status};
use runtime::{ShardOptions, raise_descriptor_limit, wait_for_port};

use super::allowed_cores;
use super::kafka_directory::{self, Takeover};
use super::start_plan::{StartPlan, has_metadata_log};
use crate::config::{BrokerConfig, Listener, NodeRole, describe_broker};

/// How long a start waits for a port that a killed broker has not released yet.
pub(crate) const PORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The fewest file descriptors that the process and each shard need to open their logs and serve connections.
const DESCRIPTORS_MIN: usize = 64;
const DESCRIPTORS_PER_SHARD_MIN: usize = 64;

/// Entries of each shard's submission queue.
const RING_ENTRIES: u32 = 1024;

const KAFKA: &str = "Kafka's data";
const SETTINGS_FIX: &str = "`millrace config KEY` explains a setting";

/// The result of the checks.
#[derive(Default)]
pub(crate) struct Preflight {
    pub(crate) findings: Vec<Finding>,
    /// What a start logs.
    pub(crate) warnings: Vec<String>,
    /// `None` if the checks did not get that far.
    pub(crate) prepared: Option<Prepared>,
    /// A broker is running in the data directory, so its ports are expected to be in use.
    is_running: bool,
}

/// What a start needs from the checks.
pub(crate) struct Prepared {
    pub(crate) plan: StartPlan,
    pub(crate) takeover: Takeover,
    /// The addresses of the opened listeners.
    pub(crate) listen: Vec<SocketAddr>,
    /// The open file limit.
    pub(crate) descriptors: usize,
}

impl Preflight {
    /// Check a start with these settings, and with `--join` if it `joins`.
    pub(crate) fn run(config: BrokerConfig, joins: bool, is_running: bool) -> Self {
        let mut preflight = Self { is_running, ..Self::default() };
        preflight.prepared = preflight.prepare(config, joins);
        preflight
    }

    /// Return what the start needs, or the reasons to refuse it.
    pub(crate) fn accept(self) -> anyhow::Result<Prepared> {
        let failures = self.findings.iter().filter(|finding| finding.status == Status::Fail);
        match (Vec::from_iter(failures.map(|finding| &*finding.detail)).join("\n"), self.prepared) {
            (reasons, Some(prepared)) if reasons.is_empty() => Ok(prepared),
            (reasons, _) => Err(anyhow::Error::msg(reasons)),
        }
    }

    fn prepare(&mut self, config: BrokerConfig, joins: bool) -> Option<Prepared> {
        let descriptors = self.descriptors();
        let (config, takeover) = match kafka_directory::inspect(config) {
            Ok(found) => found,
            Err(refusals) => {
                self.findings.extend(refusals.into_iter().map(|it| Finding::fail(KAFKA, it, "")));
                return None;
            }
        };
        self.warnings.extend(takeover.warnings.iter().cloned());
        self.findings.extend(takeover.warnings.iter().map(|it| Finding::warn(KAFKA, it, "")));
        self.require(KAFKA, takeover.check_kafka_stopped().map_err(|error| error.to_string()), "");
        let settled = self.settle_quorum(config, joins).map_err(|error| format!("{error:#}"));
        let config = self.require("settings", settled, SETTINGS_FIX)?;
        self.require("settings", config.check_dialing(joins), SETTINGS_FIX);
        let unusable = config.quorum().problem.clone().filter(|_| !has_metadata_log(&config));
        self.require("settings", unusable.map_or(Ok(()), Err), SETTINGS_FIX);
        let listen = self.ports(&config);
        let fix = "create its directory, or let the broker's user write there";
        self.require("audit log", check_audit_log(&config).map_err(|error| format!("{error:#}")), fix);
        let planned = allowed_cores().and_then(|allowed| {
            StartPlan::at_most(shards_for(descriptors), config, &allowed, &Resources::read())
        });
        let plan = self.require("cores and memory", planned, "change the settings named above")?;
        self.findings.push(Finding::ok("processors", plan.cores.to_string()));
        let (shards, usable) = (plan.cores.list.len(), plan.cores.usable());
        if plan.config.cores().is_empty() && shards < usable {
            let lack = if shards == shards_for(descriptors) { "the open file limit" } else { "the memory" };
            let detail = format!("{lack} is enough for {shards} of {usable} cores");
            self.warnings.push(format!(
                "{detail}; raise it, or name the cores with --cores, which lowers each shard's limits"
            ));
            self.findings.push(Finding::ok("shards", detail));
        }
        self.findings.push(Finding::ok("memory", plan.memory.to_string()));
        for (key, bytes) in plan.config.lowered_message_limits() {
            let fix = "raise millrace.memory.per.shard.bytes to four times the size, and socket.request.max.bytes to the size";
            self.findings.push(Finding::warn(
                "message size",
                format!("{key} is lowered to {bytes} bytes"),
                fix,
            ));
        }
        self.require("open files", enough_descriptors(descriptors, plan.cores.list.len()), "");
        Some(Prepared { plan, takeover, listen, descriptors })
    }

    fn require<T>(&mut self, name: &'static str, outcome: Result<T, String>, fix: &str) -> Option<T> {
        outcome.map_err(|detail| self.findings.push(Finding::fail(name, detail, fix))).ok()
    }

    fn descriptors(&mut self) -> usize {
        let raised = raise_descriptor_limit();
        let raised =
            raised.map_err(|error| self.warnings.push(format!("cannot raise the open file limit: {error}")));
        raised.ok().and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
    }

    /// Ignore Kafka's quorum settings if `--join` replaces them, or if the controller listener cannot be opened on a node that has run before:
    /// earlier versions did not open it, so its port may be taken.
    fn settle_quorum(&mut self, config: BrokerConfig, joins: bool) -> anyhow::Result<BrokerConfig> {
        let config = if joins { config.ignoring_quorum()? } else { config };
        self.warnings.extend(config.warnings());
        let quorum = config.quorum();
        let is_optional = quorum.role == NodeRole::Combined && has_metadata_log(&config) && !self.is_running;
        let is_free = |listener| anyhow::Ok(wait_for_port(resolve(listener)?, PORT_TIMEOUT)?);
        let Some(Err(error)) = quorum.listener.as_ref().filter(|_| is_optional).map(is_free) else {
            return Ok(config);
        };
        self.warnings
            .push(format!("the controller listener stays closed, and {} is ignored: {error:#}", quorum.key));
        Ok(config.ignoring_quorum()?)
    }

    /// Check all ports, and return the addresses of the opened listeners.
    fn ports(&mut self, config: &BrokerConfig) -> Vec<SocketAddr> {
        let opened = config.opened_listeners().filter_map(|it| self.port(resolve(it), "--listen", "", false));
        let listen: Vec<SocketAddr> = opened.collect();
        let mut taken = listen.clone();
        for queues in config.queue_listeners() {
            let (flag, key) = (format!("--{}-listen", queues.kind.name.replace('_', "-")), queues.kind.key);
            let address = self.port(resolve(&queues.listener), &flag, key, queues.is_optional);
            taken.extend(address.filter(|_| !queues.is_optional));
        }
        let admin = config.admin_listen().map(resolve_admin);
        if let Some(admin) = admin.and_then(|it| self.port(it, "--admin-listen", "admin HTTP", false)) {
            let overlaps = |it: &SocketAddr| {
                it.port() == admin.port()
                    && (it.ip() == admin.ip() || it.ip().is_unspecified() && it.is_ipv4() == admin.is_ipv4())
            };
            let is_shared = admin.port() != 0 && taken.iter().any(overlaps);
            let detail = format!("cannot listen on {admin} for admin HTTP: another listener has this port");
            self.require(
                "port",
                if is_shared { Err(detail) } else { Ok(()) },
                "choose another with --admin-listen",
            );
        }
        listen
    }

    /// Check that an address is free. The start continues without a port that `is_optional`.
    fn port(
        &mut self,
        address: anyhow::Result<SocketAddr>,
        flag: &str,
        purpose: &str,
        is_optional: bool,
    ) -> Option<SocketAddr> {
        const NAME: &str = "port";
        let has_failed = self.findings.iter().any(|finding| finding.status == Status::Fail);
        let timeout =
            if is_optional || has_failed || self.is_running { Duration::ZERO } else { PORT_TIMEOUT };
        let (detail, fix) = match address.map(|address| (address, wait_for_port(address, timeout))) {
            Ok((address, Ok(()))) => {
                self.findings.push(Finding::ok(NAME, format!("{address} is free")));
                return Some(address);
            }
            Ok((address, Err(error))) if error.kind() == ErrorKind::AddrInUse && self.is_running => {
                self.findings.push(Finding::ok(NAME, format!("{address} is in use by the running broker")));
                return Some(address);
            }
            Ok((_, Err(error))) => (error.to_string(), port_cure(&error, flag)),
            Err(error) => (
                format!("{error:#}"),
                "use an address of this machine, or a host name that resolves to one".to_owned(),
            ),
        };
        let detail = if purpose.is_empty() { detail } else { format!("{purpose}: {detail}") };
        self.findings.push(if is_optional {
            Finding::warn(NAME, detail, fix)
        } else {
            Finding::fail(NAME, detail, fix)
        });
        None
    }
}

impl Prepared {
    /// The options of each shard.
    pub(crate) fn shard_options(&self) -> Vec<ShardOptions> {
        let StartPlan { config, cores, memory } = &self.plan;
        let read_cache_bytes = usize::try_from(memory.read_cache_bytes).unwrap_or(usize::MAX);
        let options = |core: &usize| ShardOptions {
            core: cores.is_pinned.then_some(*core),
            ring_entries: RING_ENTRIES,
            // The rest is for incoming requests.
            buffer_budget_bytes: (config.memory_per_shard_bytes() / 4 * 3).saturating_add(read_cache_bytes),
            spin: config.spin(),
            stall_threshold: config.stall_threshold(),
            ..ShardOptions::default()
        };
        cores.list.iter().map(options).collect()
    }
}

fn port_cure(error: &io::Error, flag: &str) -> String {
    match error.kind() {
        ErrorKind::AddrInUse => {
            format!(
                "stop the process that listens there (see `ss -ltnp`), or choose another port with {flag}"
            )
        }
        ErrorKind::AddrNotAvailable => {
            "no interface of this machine has this address; use one that `ip addr` shows".to_owned()
        }
        ErrorKind::PermissionDenied => {
            "use a port above 1023, or give the process CAP_NET_BIND_SERVICE".to_owned()
        }
        _ => format!("choose another address with {flag}"),
    }
}

/// The address that a listener binds to.
pub(crate) fn resolve(listener: &Listener) -> anyhow::Result<SocketAddr> {
    if listener.host.is_empty() {
        Ok(all_interfaces(listener.port))
    } else {
        resolve_text(&listener.address())
    }
}

fn resolve_text(text: &str) -> anyhow::Result<SocketAddr> {
    let mut resolved = text.to_socket_addrs().with_context(|| format!("cannot resolve {text}"))?;
    let Some(address) = resolved.next() else { bail!("{text} has no address") };
    Ok(address)
}

/// The admin port takes the first address of its host that is free.
fn resolve_admin(text: &str) -> anyhow::Result<SocketAddr> {
    let mut addresses = text.to_socket_addrs().into_iter().flatten();
    addresses
        .find(|address| wait_for_port(*address, Duration::ZERO).is_ok())
        .map_or_else(|| resolve_text(text), Ok)
}

/// The address that takes IPv6 and IPv4 clients, where there is IPv6.
fn all_interfaces(port: u16) -> SocketAddr {
    let has_v6 = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
    let ip = if has_v6 { IpAddr::V6(Ipv6Addr::UNSPECIFIED) } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) };
    SocketAddr::new(ip, port)
}

/// Check that the audit log can be opened. A file that does not exist yet is created and removed.
fn check_audit_log(config: &BrokerConfig) -> anyhow::Result<()> {
    const KEY: &str = "millrace.audit.log";
    let value = describe_broker(config, Some(&[KEY])).into_iter().find_map(|entry| entry.value);
    let Some(path) = value.as_deref().map(str::trim).filter(|path| !path.is_empty()).map(Path::new) else {
        return Ok(());
    };
    let opened = match fs::metadata(path) {
        // Opening a pipe would wait for its reader, and closing it would end that reader's input.
        Ok(found) if !found.is_file() && !found.is_dir() => Ok(()),
        Ok(_) => File::options().append(true).open(path).map(drop),
        Err(_) => {
            // A start creates the target of a symbolic link.
            let target = fs::read_link(path).map_or_else(|_| path.to_owned(), |it| path.with_file_name(it));
            match File::create_new(&target) {
                // The target is another link, or another process has just created it.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
                created => created.and_then(|_| fs::remove_file(&target)),
            }
        }
    };
    opened.with_context(|| format!("cannot open {KEY}"))
}

/// The most shards that so many descriptors are enough for.
pub(super) const fn shards_for(descriptors: usize) -> usize {
    descriptors.saturating_sub(DESCRIPTORS_MIN) / DESCRIPTORS_PER_SHARD_MIN
}

/// Refuse a start that would run out of file descriptors.
fn enough_descriptors(descriptors: usize, shards: usize) -> Result<(), String> {
    let needed = DESCRIPTORS_MIN + shards * DESCRIPTORS_PER_SHARD_MIN;
    if descriptors >= needed {
        return Ok(());
    }
    Err(format!(
        "the open file limit is {descriptors}, but {shards} core(s) need at least {needed}: raise the limit (`ulimit -n`, LimitNOFILE, --ulimit nofile), or use fewer cores"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_without_descriptors_is_refused() {
        for (descriptors, shards, enough) in
            [(32, 1, false), (127, 1, false), (128, 1, true), (256, 4, false)]
        {
            assert_eq!(enough_descriptors(descriptors, shards).is_ok(), enough, "{descriptors} {shards}");
        }
    }

    #[test]
    fn a_port_in_use_fails_unless_it_is_optional_or_the_running_broker_has_it() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let check = |is_running, is_optional| {
            // An earlier failure means that nothing is waited for.
            let findings = vec![Finding::fail("earlier", "failed", "fix it")];
            let mut preflight = Preflight { findings, is_running, ..Preflight::default() };
            preflight.port(Ok(taken.local_addr().unwrap()), "--listen", "", is_optional);
            preflight.findings.remove(1)
        };
        let found = check(false, false);
        assert!(found.status == Status::Fail && found.fix.contains("--listen"), "{found}");
        assert_eq!([check(false, true).status, check(true, false).status], [Status::Warn, Status::Ok]);
    }
}
