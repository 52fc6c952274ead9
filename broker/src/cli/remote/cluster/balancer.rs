//! `millrace cluster balancer`.

use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand, ValueEnum};
use client::Client;
use client::balancer::{BrokerStatus, Mode, MoveStatus, State, Status};
use serde_json::{Value, json};

use crate::cli::remote::table::{SIZE, Table, with_unit};
use crate::cli::remote::{Remote, print_json};
use crate::logging::{self, Escaped};

const POLL: Duration = Duration::from_millis(500);
const NO_BALANCER: &str = "this cluster has no balancer: it needs a newer Millrace on all nodes";
/// The moves that `millrace cluster` lists.
const PREVIEWED: usize = 5;
/// `millrace cluster` mentions an imbalance of this size even before there is a plan.
const NOTABLE_PERCENT: f64 = 10.0;

/// The arguments of `balancer`.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct BalancerArgs {
    #[command(subcommand)]
    command: Option<BalancerCommand>,
}

#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
enum BalancerCommand {
    /// Set what the balancer may do
    Mode {
        /// The new mode
        mode: ModeName,
    },
    /// Carry out the suggested plan once, and wait for its moves
    Apply {
        /// The id of a plan that you have reviewed; the current plan by default
        #[arg(long, value_name = "ID")]
        plan: Option<String>,
        /// Return as soon as the plan has started
        #[arg(long)]
        no_wait: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ModeName {
    /// Measure nothing, and cancel the balancer's moves
    Off,
    /// Make a plan, but change nothing
    Suggest,
    /// Move leaders and replicas as needed
    Auto,
}

pub(super) fn run(remote: &Remote, client: &mut Client, args: &BalancerArgs) -> anyhow::Result<()> {
    let (json, text) = match &args.command {
        Some(BalancerCommand::Mode { mode }) => {
            let mode = match mode {
                ModeName::Off => Mode::Off,
                ModeName::Suggest => Mode::Suggest,
                ModeName::Auto => Mode::Auto,
            };
            client.set_balancer_mode(mode)?;
            (json!({"mode": mode}), format!("The balancer's mode is {}.\n", mode.name()))
        }
        Some(BalancerCommand::Apply { plan, no_wait }) => {
            shown(&apply(remote, client, plan.as_ref(), !no_wait)?)
        }
        None => shown(&status(client)?),
    };
    if remote.json {
        print_json(&json)
    } else {
        logging::print(&text).context("cannot write to standard output")
    }
}

/// The lines that `millrace cluster` adds when the balancer has something to report.
pub(super) fn advice(client: &mut Client) -> Vec<String> {
    let Ok(Some(status)) = client.balancer_status() else { return Vec::new() };
    let is_notable = match status.state {
        State::Planned | State::Moving | State::Waiting => true,
        State::Measuring => status.imbalance_percent > NOTABLE_PERCENT,
        State::Off | State::Balanced => false,
    };
    if !is_notable && status.notes.is_empty() {
        return Vec::new();
    }
    let mut lines = vec![format!("balancer ({}): {}", status.mode.name(), status.summary)];
    let moves = status.moving.iter().chain(&status.plan).take(PREVIEWED);
    lines.extend(moves.map(|it| {
        format!("  {}-{} from {:?} to {:?}: {}", it.topic, it.partition, it.from, it.to, it.reason)
    }));
    lines.extend(status.notes.iter().map(|note| format!("  {note}")));
    if status.plan_id.is_some() {
        lines.push("  `millrace cluster balancer` shows the whole plan, and `millrace cluster balancer apply` starts it".to_owned());
    }
    lines.iter().map(|line| Escaped(line).to_string()).collect()
}

fn status(client: &mut Client) -> anyhow::Result<Status> {
    client.balancer_status()?.context(NO_BALANCER)
}

fn apply(remote: &Remote, client: &mut Client, plan: Option<&String>, waits: bool) -> anyhow::Result<Status> {
    let before = status(client)?;
    match plan.or(before.plan_id.as_ref()) {
        Some(id) => client.apply_balancer_plan(id)?,
        None if before.state == State::Balanced => return Ok(before),
        None => bail!("there is no plan to apply. {}", before.summary),
    }
    let mut last_summary = String::new();
    loop {
        let status = remote
            .poll(client, Client::balancer_status)
            .context("the plan has started, but its progress cannot be read")?
            .context(NO_BALANCER)?;
        if !waits || status.state != State::Moving {
            let completed = status.completed_moves.saturating_sub(before.completed_moves);
            let is_current = plan.is_none() || plan == before.plan_id.as_ref();
            if waits && is_current && completed < before.planned_moves as u64 {
                note!(
                    "the plan may be incomplete: moves were skipped or cancelled, or the active controller has changed"
                );
            }
            return Ok(status);
        }
        if status.summary != last_summary {
            note!("{}", Escaped(&status.summary));
            last_summary = status.summary;
        }
        std::thread::sleep(POLL);
    }
}

/// The status as JSON and as text.
fn shown(status: &Status) -> (Value, String) {
    let mut text = format!("Mode: {}. {}\n", status.mode.name(), Escaped(&status.summary));
    text.extend(status.notes.iter().map(|note| format!("{}\n", Escaped(note))));
    let moves = status.running_moves + status.planned_moves;
    if !status.brokers.is_empty() {
        let after = if moves > 0 {
            format!(", and {} % after the plan", status.planned_imbalance_percent)
        } else {
            String::new()
        };
        if status.brokers.iter().any(|it| it.traffic_bytes_per_s > 0) {
            text += &format!("The busiest broker is {} % above the mean{after}.\n", status.imbalance_percent);
        }
        let columns =
            &["broker", "rack", "state", "traffic", "planned", "disk", "planned", "capacity", "throttle"];
        text += &format!("\n{}", Table::list(columns, status.brokers.iter().map(broker_row)));
    }
    if moves > 0 {
        let rows = status
            .moving
            .iter()
            .map(|it| move_row(it, true))
            .chain(status.plan.iter().map(|it| move_row(it, false)));
        let table = Table::list(&["topic", "partition", "from", "to", SIZE, "copied", "reason"], rows);
        text += &format!("\n{table}");
        if moves > table.rows.len() {
            text += &format!("and {} more\n", moves - table.rows.len());
        }
    }
    if let Some(id) = &status.plan_id {
        let bytes = with_unit(status.planned_bytes);
        text += &format!(
            "\nThe plan copies {bytes}. To apply it: millrace cluster balancer apply --plan {}\n",
            Escaped(id)
        );
    }
    (json!(status), text)
}

fn broker_row(broker: &BrokerStatus) -> Vec<Value> {
    let rate = |bytes: u64| json!(format!("{}/s", with_unit(bytes)));
    let mut row = vec![json!(broker.id), json!(broker.rack), json!(broker.state)];
    row.extend([broker.traffic_bytes_per_s, broker.planned_traffic_bytes_per_s].map(rate));
    row.extend(
        [broker.disk_bytes, broker.planned_disk_bytes, broker.disk_capacity_bytes]
            .map(|it| json!(with_unit(it))),
    );
    row.push(broker.throttle_bytes_per_s.map(rate).unwrap_or_default());
    row
}

fn move_row(it: &MoveStatus, has_started: bool) -> Vec<Value> {
    let copied = has_started.then(|| with_unit(it.copied_bytes));
    vec![
        json!(it.topic),
        json!(it.partition),
        json!(it.from),
        json!(it.to),
        json!(it.bytes),
        json!(copied),
        json!(it.reason),
    ]
}
