//! Drains, moves and elections. A request only records the change, and the controller carries it out.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use client::cluster::{self, Assignment, Moves};
use client::{Client, name_of};
use net::protocol::ErrorCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::brokers::named;
use super::throttles::with_throttle;
use crate::statistics::View;
use crate::{Call, Command, Error, Reply, Result};

/// The most moves or failures that a response lists.
const LISTED_MAX: usize = 50;

/// The body of a change to all partitions, those of a topic, or one. A misspelled field must not widen the selection.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Change {
    topic: Option<String>,
    partition: Option<i32>,
    replicas: Option<Vec<i32>>,
    balance: bool,
    unclean: bool,
    throttle: Option<NonZeroU64>,
}

impl Change {
    fn partitions(&self, view: &View) -> Result<Assignment> {
        if self.topic.is_none() && (self.partition.is_some() || self.replicas.is_some() || self.unclean) {
            return Err(Error::bad_request("partition, replicas and unclean need a topic"));
        }
        view.seen.assignment(self.topic.as_deref(), self.partition).map_err(Error::not_found)
    }

    fn command(&self, call: &Call<'_>, words: &str) -> Command {
        call.command(words).option_if("--topic", self.topic.as_ref()).option_if("--partition", self.partition)
    }
}

/// The partitions that get other replicas.
struct Plan {
    before: Assignment,
    after: Assignment,
    /// What the user should know before confirming.
    warning: Option<String>,
}

impl Plan {
    fn new(view: &View, before: Assignment, mut after: Assignment) -> Self {
        let before = cluster::targets(before, moves(view));
        after.retain(|key, replicas| before.get(key).is_some_and(|old| old != replicas));
        Self { before, after, warning: None }
    }

    fn to_json(&self) -> Value {
        let listed = self.after.iter().take(LISTED_MAX).map(
            |(key, to)| json!({"topic": key.0, "partition": key.1, "from": self.before.get(key), "to": to}),
        );
        let mut reply = json!({"moves": self.after.len(), "plan": Vec::from_iter(listed)});
        if let Some(warning) = &self.warning {
            reply["warning"] = json!(warning);
        }
        reply
    }

    fn start(&self, call: &Call<'_>, throttle: Option<NonZeroU64>) -> Result<Value> {
        let start = |client: &mut Client| cluster::start_moves(client, &self.after);
        match throttle.filter(|_| !self.after.is_empty()) {
            Some(rate) => with_throttle(call, &self.after.keys().map(|it| &*it.0).collect(), rate, start)?,
            None => start(&mut call.client()?)?,
        }
        Ok(self.to_json())
    }

    /// As [`Call::change`], with the plan in the preview.
    fn respond(
        &self,
        call: &Call<'_>,
        command: Command,
        change: impl FnOnce() -> Result<Value>,
    ) -> Result<Reply> {
        if !call.is_preview() {
            return call.change(command, change);
        }
        let mut reply = self.to_json();
        (reply["command"], reply["preview"]) = (json!(command), json!(true));
        Reply::json(&reply)
    }
}

fn moves(view: &View) -> Moves {
    Moves::clone(&view.moves)
}

pub(super) fn drain(call: &Call<'_>) -> Result<Reply> {
    let id = named(call, &super::view(call)?)?.broker_id;
    call.change(call.command("cluster drain").arg(id), || {
        cluster::set_draining(&mut call.client()?, id, true)?;
        Ok(json!({}))
    })
}

pub(super) fn undrain(call: &Call<'_>) -> Result<Reply> {
    let view = super::view(call)?;
    let id = named(call, &view)?.broker_id;
    call.change(call.command("cluster undrain").arg(id), || {
        cluster::undrain(&mut call.client()?, &view.seen, id)?;
        Ok(json!({}))
    })
}

pub(super) fn decommission(call: &Call<'_>) -> Result<Reply> {
    let (view, Change { throttle, .. }) = (super::view(call)?, call.json()?);
    let id = named(call, &view)?.broker_id;
    let command = call.command("cluster decommission").arg(id).option_if("--throttle", throttle);
    let mut plan = plan_decommission(call, &view, id)?;
    plan.warning = call.client()?.warning_before_removal(&view.seen, id);
    plan.respond(call, command, || {
        let client = &mut call.client()?;
        cluster::set_draining(client, id, true)?;
        // Topics may have been created before the mark took effect.
        let view = View::of(call)?;
        let mut reply = Plan { warning: plan.warning.clone(), ..plan_decommission(call, &view, id)? }
            .start(call, throttle)?;
        let is_empty = !view.seen.all_partitions().any(|(_, it)| it.replica_nodes.contains(&id));
        let is_removed = is_empty && view.seen.broker(id)?.is_fenced;
        if is_removed {
            cluster::unregister(client, id)?;
        }
        reply["removed"] = json!(is_removed);
        Ok(reply)
    })
}

fn plan_decommission(call: &Call<'_>, view: &View, id: i32) -> Result<Plan> {
    if view.hides_topics {
        return Err(Error::forbidden(
            "decommissioning needs Describe on all topics, since it must move every replica",
        ));
    }
    let (before, after) =
        cluster::plan_decommission_with_leader_racks(&mut call.client()?, &view.seen, moves(view), id)
            .map_err(Error::conflict)?;
    let plan = Plan::new(view, before, after);
    if plan.after.is_empty() {
        view.seen.check_led(&plan.before).map_err(Error::conflict)?;
    }
    Ok(plan)
}

pub(super) fn reassign(call: &Call<'_>) -> Result<Reply> {
    let (view, change) = (super::view(call)?, call.json::<Change>()?);
    let (before, command) = (change.partitions(&view)?, change.command(call, "cluster reassign"));
    let (after, warning, command) = match (&change.replicas, change.balance) {
        (Some(replicas), false) => {
            if replicas.is_empty() || BTreeSet::from_iter(replicas).len() < replicas.len() {
                return Err(Error::bad_request("replicas must name at least one broker, and none twice"));
            }
            replicas.iter().try_for_each(|id| view.seen.broker(*id).map(drop))?;
            view.seen.check_led(&before).map_err(Error::conflict)?;
            let ids = Vec::from_iter(replicas.iter().map(i32::to_string)).join(",");
            (
                before.keys().map(|key| (key.clone(), replicas.clone())).collect(),
                None,
                command.option("--replicas", ids),
            )
        }
        (None, true) => {
            let (after, warning) =
                cluster::plan_balance(&mut call.client()?, &view.seen, &before, moves(&view))?;
            (after, warning, command.flag("--balance"))
        }
        _ => return Err(Error::bad_request("give either replicas or balance")),
    };
    let plan = Plan { warning, ..Plan::new(&view, before, after) };
    plan.respond(call, command.option_if("--throttle", change.throttle), || plan.start(call, change.throttle))
}

pub(super) fn cancel(call: &Call<'_>) -> Result<Reply> {
    let (view, change) = (super::view(call)?, call.json::<Change>()?);
    let plan = Plan::new(&view, change.partitions(&view)?, cluster::origins(moves(&view)));
    plan.respond(call, change.command(call, "cluster reassign").flag("--cancel"), || plan.start(call, None))
}

pub(super) fn throttle(call: &Call<'_>) -> Result<Reply> {
    let (view, Change { throttle, .. }) = (super::view(call)?, call.json()?);
    let command = match throttle {
        Some(rate) => call.command("cluster throttle").arg(rate),
        None => call.command("cluster throttle").flag("--off"),
    };
    call.change(command, || {
        match throttle {
            Some(rate) => {
                with_throttle(call, &view.moves.keys().map(|it| &*it.0).collect(), rate, |_| Ok(()))?
            }
            None => cluster::throttle_moves(&mut call.client()?, &view.seen, None)?,
        }
        Ok(json!({}))
    })
}

pub(super) fn elect(call: &Call<'_>) -> Result<Reply> {
    let (view, change) = (super::view(call)?, call.json::<Change>()?);
    let chosen = change.partitions(&view)?;
    call.change(change.command(call, "cluster elect").flag_if("--unclean", change.unclean), || {
        let needed =
            view.seen.all_partitions().filter(|(_, it)| it.replica_nodes.first() != Some(&it.leader_id));
        let keys = needed
            .map(|(topic, it)| (topic.to_owned(), it.partition_index))
            .filter(|key| chosen.contains_key(key));
        let mut outcomes = cluster::request_elections(&mut call.client()?, keys, change.unclean)?;
        let elected = outcomes.iter().filter(|(_, code)| *code == 0).count();
        outcomes.retain(|(_, code)| *code != 0 && *code != ErrorCode::ElectionNotNeeded.code());
        let failures = outcomes
            .iter()
            .take(LISTED_MAX)
            .map(|(key, code)| json!({"topic": key.0, "partition": key.1, "error": name_of(*code)}));
        Ok(json!({"elected": elected, "failed": outcomes.len(), "failures": Vec::from_iter(failures)}))
    })
}
