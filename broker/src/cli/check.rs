//! `millrace check`: the settings of a start without the start. All mistakes at once, and every value that counts with where
//! it comes from.

use std::fmt::Write as _;

use runtime::probe::Resources;

use super::kafka_directory::{self, Takeover};
use super::{CheckArgs, allowed_cores};
use crate::cli::start_plan::{StartPlan, has_metadata_log};
use crate::config::{BrokerConfig, NodeRole, StaticSettings, effective_settings};
use crate::logging;

/// What to print, and whether a start would get past its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checked {
    /// The text.
    pub text: String,
    /// Whether there was no mistake.
    pub is_good: bool,
}

/// Check the settings as `serve` would with the same options.
#[must_use]
pub fn check(args: &CheckArgs) -> Checked {
    let mut settings = args.serve.settings();
    let environment = std::env::var("RUST_LOG").ok();
    let log_level = logging::check(args.serve.log_level.as_deref(), environment.as_deref()).err();
    let planned = settings.clone().check();
    let planned = planned.map_err(|mistakes| mistakes.iter().map(ToString::to_string).collect());
    let mut takeover = Takeover::default();
    let planned = planned.and_then(kafka_directory::inspect).map(|(config, found)| {
        takeover = found;
        config
    });
    let planned = planned.and_then(|config| with_cluster(config, args).map_err(|problem| vec![problem]));
    let planned = planned.and_then(|config| {
        let descriptors = runtime::raise_descriptor_limit().ok().and_then(|it| it.try_into().ok());
        let shards_max = super::preflight::shards_for(descriptors.unwrap_or(usize::MAX));
        let plan = allowed_cores()
            .and_then(|allowed| StartPlan::at_most(shards_max, config, &allowed, &Resources::read()));
        plan.map_err(|problem| vec![problem])
    });
    let planned = match (planned, log_level) {
        (Ok(_), Some(mistake)) => Err(vec![mistake]),
        (Err(mistakes), Some(mistake)) => Err([mistakes, vec![mistake]].concat()),
        (planned, None) => planned,
    };
    let mut text = String::new();
    for warning in settings.warnings().iter().chain(&takeover.warnings) {
        let _ = writeln!(text, "warning  {}", logging::Escaped(warning));
    }
    for (key, value) in &takeover.overrides {
        settings.add(key, value, &takeover.settings_file().display().to_string());
    }
    let plan = match planned {
        Ok(plan) => plan,
        Err(mistakes) => {
            for mistake in mistakes {
                let mistake = logging::Escaped(mistake);
                let _ = writeln!(text, "error    {mistake}");
            }
            text.push_str("A start with these settings would be refused.\n");
            return Checked { text, is_good: false };
        }
    };
    for warning in plan.config.warnings().iter().chain(&plan.config.quorum().problem) {
        let _ = writeln!(text, "warning  {}", logging::Escaped(warning));
    }
    if let Some(cluster) = describe_cluster(&plan.config, args) {
        let _ = writeln!(text, "cluster  {cluster}");
    }
    for listener in plan.config.security().describe() {
        let _ = writeln!(text, "listener {}", logging::Escaped(listener));
    }
    for queues in plan.config.queue_listeners() {
        let condition = if queues.is_optional { ", if the port is free" } else { "" };
        let _ = writeln!(
            text,
            "queues   {}{condition}",
            logging::Escaped(queues.kind.url(queues.listener.address()))
        );
    }
    let _ = writeln!(text, "cores    {}", plan.cores);
    let _ = writeln!(text, "memory   {}", plan.memory);
    list_settings(&mut text, &plan.config, &settings, args.all);
    let has_peers = !args.serve.join.is_empty() || plan.config.quorum().names_other_nodes();
    let refused = Vec::from_iter(plan.config.security().refused_certificates(has_peers));
    for (listener, cause) in &refused {
        let _ = writeln!(text, "error    {}", logging::Escaped(format!("listener {listener}: {cause}")));
    }
    Checked { text, is_good: refused.is_empty() }
}

fn list_settings(text: &mut String, config: &BrokerConfig, places: &StaticSettings, all: bool) {
    let what = if all { "Every setting" } else { "Settings that are not defaults (--all shows every one)" };
    let _ = writeln!(text, "{what}:");
    for setting in effective_settings(config, places).into_iter().filter(|setting| all || !setting.is_default)
    {
        let [value, origin] =
            [&setting.value, &setting.origin].map(|text| logging::Escaped(logging::without_secrets(text)));
        let _ = writeln!(text, "  {} = {value}   [{origin}]", setting.name);
    }
}

/// The settings as they apply with `--join`, or why a new node could not join the cluster that they describe.
fn with_cluster(config: BrokerConfig, args: &CheckArgs) -> Result<BrokerConfig, String> {
    let joins = !args.serve.join.is_empty();
    let config = if joins { config.ignoring_quorum().map_err(|error| error.to_string())? } else { config };
    config.check_dialing(joins)?;
    match &config.quorum().problem {
        Some(problem) if !has_metadata_log(&config) => Err(problem.clone()),
        _ => Ok(config),
    }
}

/// The node's role, and the nodes that it contacts on its first start.
fn describe_cluster(config: &BrokerConfig, args: &CheckArgs) -> Option<String> {
    let quorum = config.quorum();
    let controllers = quorum.controllers.iter().map(|it| (&it.host, it.port));
    let contacts = args.serve.join.iter().map(|(host, port)| (host, *port)).chain(controllers);
    let contacts: Vec<String> = contacts.map(|(host, port)| format!("{host}:{port}")).collect();
    let role = match quorum.role {
        NodeRole::Combined => "broker and controller; a first start forms or joins",
        NodeRole::Controller => "controller only; a first start forms or joins",
        NodeRole::Broker => "broker only; a first start joins",
    };
    (!contacts.is_empty()).then(|| format!("{role} the cluster of {}", contacts.join(", ")))
}
