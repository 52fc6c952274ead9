//! `millrace link`: mirrors topics from another cluster, and promotes them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use client::Client;
use security::Profile;
use serde_json::json;

use super::table::Table;
use super::{Remote, note, print_json};
use crate::config::parse_byte_count;
use crate::logging;
use crate::mirrors::api::{Command, LinkStatus, Options, Outcome, Pattern, Query, TopicState, TopicStatus};

const POLL_PAUSE: Duration = Duration::from_millis(100);
/// How long this cluster may take to finish or undo a promotion.
const SETTLING_TIME: Duration = Duration::from_secs(30);

/// `millrace link`.
#[derive(Debug, Args)]
pub struct LinkArgs {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Start to mirror the topics and group offsets of another cluster into this one.
    Create(Definition),
    /// Change a link. Topics that are mirrors stay mirrors.
    Alter(Definition),
    /// List the links.
    List,
    /// Show the state and the lag of each topic, and whether each group's offsets are copied.
    Status(Name),
    /// Stop copying for now.
    Pause(Name),
    /// Continue copying.
    Resume(Name),
    /// Wait until the mirrors have everything, and make them writable.
    Promote {
        #[command(flatten)]
        selection: Selection,
        /// Deny writes to the topics at the source first, with an ACL. The link's login needs Alter on that cluster.
        #[arg(long)]
        fence: bool,
        /// Cancel the promotion after this time.
        #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = milliseconds)]
        timeout: u32,
    },
    /// Make the mirrors writable at once, without the source.
    Failover {
        #[command(flatten)]
        selection: Selection,
        /// Confirm that records which are not copied yet are lost, and that open transactions are aborted.
        #[arg(long, required = true)]
        accept_data_loss: bool,
    },
    /// Delete mirrors, and copy them again.
    Resync {
        /// The link's name.
        name: String,
        /// The mirrors whose whole names match.
        #[arg(long, value_name = "REGEX")]
        topics: String,
        /// Confirm that their records and group offsets in this cluster are deleted.
        #[arg(long, required = true)]
        accept_data_loss: bool,
    },
    /// Delete a link that has no mirrors.
    Delete(Name),
}

#[derive(Debug, Args)]
struct Name {
    /// The link's name.
    name: String,
}

#[derive(Debug, Args)]
struct Selection {
    /// The link's name.
    name: String,
    /// Only the mirrors whose whole names match.
    #[arg(long, value_name = "REGEX")]
    topics: Option<String>,
}

#[derive(Debug, Args)]
struct Definition {
    /// The link's name.
    name: String,
    /// Brokers of the other cluster, separated by commas [default: those of --source-profile]
    #[arg(long, value_name = "HOST:PORT")]
    source: Option<String>,
    /// A client properties file with the TLS and SASL settings for the source. The cluster stores them, with the certificates that they name.
    #[arg(long, value_name = "FILE")]
    source_profile: Option<String>,
    /// Mirror the topics whose whole names match, also later ones [default: all that do not begin with __]
    #[arg(long, value_name = "REGEX")]
    topics: Option<String>,
    /// Copy the offsets of the groups whose whole names match [default: all]
    #[arg(long, value_name = "REGEX")]
    groups: Option<String>,
    /// Copy ACLs and quotas too.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    acls: Option<bool>,
    /// Bytes per second that each broker fetches at most, or 0 for no limit.
    #[arg(long, value_name = "BYTES", value_parser = parse_byte_count)]
    throttle: Option<u64>,
    /// Make existing topics mirrors, if the source has their last batches unchanged.
    #[arg(long)]
    adopt: bool,
    /// Change nothing, and list missing permissions, name clashes and whatever cannot be copied. Exits with 1 if there are any.
    #[arg(long)]
    dry_run: bool,
}

fn milliseconds(text: &str) -> Result<u32, &'static str> {
    client::parse_duration(text)
        .and_then(|it| it.as_millis().try_into().ok())
        .ok_or("expected a duration such as 60s, of at most 49 days")
}

impl Definition {
    fn options(&self, is_new: bool) -> anyhow::Result<Options> {
        let profile = self.source_profile.as_deref().map(Profile::load).transpose()?;
        let security = profile.as_ref().map(|it| it.security.to_portable()).transpose()?;
        let source = self.source.clone().or_else(|| profile.filter(|_| is_new)?.servers().ok());
        ensure!(source.is_some() || !is_new, "name the other cluster with --source HOST:PORT");
        let (topics, groups, &Self { acls, throttle, adopt, dry_run, .. }) =
            (self.topics.clone(), self.groups.clone(), self);
        Ok(Options { source, security, topics, groups, acls, throttle, adopt, dry_run })
    }
}

impl LinkArgs {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let (what, name, command) = match &self.verb {
            Verb::List => return self.list(),
            Verb::Status(Name { name }) => {
                return self.print_status(&status(&mut self.remote.connect()?, name, true)?);
            }
            Verb::Promote { selection, fence, timeout } => {
                let command = Command::Promote {
                    topics: selection.topics.clone(),
                    fence: *fence,
                    timeout_ms: *timeout,
                };
                return self
                    .promote(selection, &command, *timeout)
                    .with_context(|| format!("cannot promote link {}", selection.name));
            }
            Verb::Failover { selection, .. } => {
                let command = Command::Failover { topics: selection.topics.clone() };
                return self
                    .promote(selection, &command, 0)
                    .with_context(|| format!("cannot fail over link {}", selection.name));
            }
            Verb::Create(it) => ("create", &it.name, Command::Create(it.options(true)?)),
            Verb::Alter(it) => ("alter", &it.name, Command::Alter(it.options(false)?)),
            Verb::Pause(Name { name }) => ("pause", name, Command::Pause),
            Verb::Resume(Name { name }) => ("resume", name, Command::Resume),
            Verb::Delete(Name { name }) => ("delete", name, Command::Delete),
            Verb::Resync { name, topics, .. } => ("resync", name, Command::Resync { topics: topics.clone() }),
        };
        let mut client = self.remote.connect()?;
        if matches!(command, Command::Delete) {
            warn_of_losses(&status(&mut client, name, false)?.topics);
        }
        let outcome =
            execute(&mut client, name, &command).with_context(|| format!("cannot {what} link {name}"))?;
        let is_dry_run = matches!(&command, Command::Create(it) | Command::Alter(it) if it.dry_run);
        let done = format!("{}ed", what.trim_end_matches('e'));
        self.print_outcome(name, if is_dry_run { "nothing changed (dry run)" } else { &done }, &outcome)?;
        ensure!(!is_dry_run || outcome.problems.is_empty(), "the dry run has found problems");
        Ok(())
    }

    fn print_outcome(&self, name: &str, result: &str, outcome: &Outcome) -> anyhow::Result<()> {
        let Outcome { topics, names, problems } = outcome;
        if self.remote.json {
            return print_json(
                &json!({"link": name, "topics": topics, "names": names, "problems": problems}),
            );
        }
        print_all([
            Table::list(&["link", "topics", "result"], [vec![json!(name), json!(topics), json!(result)]]),
            Table::list(&["topic"], names.iter().map(|it| vec![json!(it)])),
            Table::list(&["problem"], problems.iter().map(|it| vec![json!(it)])),
        ])
    }

    fn list(&self) -> anyhow::Result<()> {
        let links: Vec<LinkStatus> = client::links::status(&mut self.remote.connect()?, &Query::default())?;
        self.remote.print(&summary(&links))
    }

    fn print_status(&self, link: &LinkStatus) -> anyhow::Result<()> {
        if self.remote.json {
            return print_json(&json!(link));
        }
        let topics = link.topics.iter().map(|it| {
            let late =
                (it.late_records > 0).then(|| format!("the source has {} more records", it.late_records));
            let throttled = it.throttled_by_source.then(|| "a quota at the source slows the link".to_owned());
            let problem = it.error.clone().or(late).or(throttled).or_else(|| it.missed.clone());
            vec![
                json!(it.topic),
                json!(it.state),
                json!(it.lag_records),
                json!(it.lag_seconds),
                json!(problem),
            ]
        });
        print_all([
            summary(std::slice::from_ref(link)),
            Table::list(&["topic", "state", "lag_records", "lag_seconds", "problem"], topics),
            Table::list(
                &["group", "offsets", "problem"],
                link.groups.iter().map(|it| {
                    vec![json!(it.group), json!(it.state), json!(it.error.as_ref().or(it.note.as_ref()))]
                }),
            ),
            Table::list(&["missing_user"], link.missing_users.iter().map(|it| vec![json!(it)])),
            Table::list(&["problem"], link.errors.iter().map(|it| vec![json!(it)])),
        ])
    }

    /// Begin a promotion or a failover, and wait for its end.
    fn promote(
        &self,
        Selection { name, topics }: &Selection,
        command: &Command,
        timeout_ms: u32,
    ) -> anyhow::Result<()> {
        let (pattern, mut client) = (Pattern::new(topics.as_deref())?, self.remote.connect()?);
        let mut before = status(&mut client, name, false)?.topics;
        before.retain(|it| pattern.matches(&it.topic));
        if let (Command::Promote { .. }, Some(it)) =
            (command, before.iter().find(|it| it.state == TopicState::Skipped))
        {
            bail!(
                "topic {} has no mirror: {}; or leave it out with --topics",
                it.topic,
                it.error.as_deref().unwrap_or_default()
            );
        }
        warn_of_losses(&before);
        let earlier: BTreeSet<String> =
            before.into_iter().filter(|it| it.state == TopicState::Promoted).map(|it| it.topic).collect();
        execute(&mut client, name, command)?;
        let deadline = Instant::now() + Duration::from_millis(timeout_ms.into()) + SETTLING_TIME;
        let topics = loop {
            let pending = match status(&mut client, name, false) {
                Ok(LinkStatus { mut topics, .. }) => {
                    topics.retain(|it| pattern.matches(&it.topic) && !earlier.contains(&it.topic));
                    let Some(pending) = pending(&topics) else { break topics };
                    pending
                }
                Err(error) => {
                    client = self.remote.connect().unwrap_or(client);
                    format!("{error:#}")
                }
            };
            ensure!(
                Instant::now() < deadline,
                "{pending}; the cluster continues in the background, so check `millrace link status`"
            );
            std::thread::sleep(POLL_PAUSE);
        };
        self.report(topics, command)
    }

    /// Print the promoted topics, and fail if one is left.
    fn report(&self, topics: Vec<TopicStatus>, command: &Command) -> anyhow::Result<()> {
        let (promoted, others): (Vec<_>, Vec<_>) =
            topics.into_iter().partition(|it| it.state == TopicState::Promoted);
        if !promoted.is_empty() {
            let row = |it: &TopicStatus| {
                vec![
                    json!(it.topic),
                    json!(it.lag_records),
                    json!(it.aborted_transactions),
                    json!(it.promotion_offsets),
                ]
            };
            self.remote.print(&Table::list(
                &["topic", "last_known_lag", "aborted_transactions", "promotion_offsets"],
                promoted.iter().map(row),
            ))?;
        }
        for topic in others {
            match (topic.cancelled_promotion, topic.state, topic.error) {
                (Some(reason), ..) => bail!("{reason}; the topics are still mirrors"),
                (_, TopicState::Stopped, Some(reason)) => {
                    bail!("topic {} has stopped: {reason}", topic.topic)
                }
                (_, TopicState::Skipped, Some(reason)) if matches!(command, Command::Promote { .. }) => {
                    bail!("topic {} has no mirror: {reason}", topic.topic)
                }
                (.., error) => note(format_args!(
                    "topic {} is not promoted: {}",
                    topic.topic,
                    error.as_deref().unwrap_or("it is new")
                )),
            }
        }
        Ok(())
    }
}

fn warn_of_losses(topics: &[TopicStatus]) {
    for it in topics {
        let stopped = it
            .error
            .as_ref()
            .filter(|_| it.state == TopicState::Stopped)
            .map(|reason| format!("it has stopped: {reason}"));
        let late = (it.late_records > 0)
            .then(|| format!("the source has {} records that were not copied", it.late_records));
        for loss in [stopped, late, it.missed.clone()].into_iter().flatten() {
            note(format_args!("warning: topic {}: {loss}", it.topic));
        }
    }
}

/// What a promotion or its cancellation is waiting for.
fn pending(topics: &[TopicStatus]) -> Option<String> {
    let unsettled =
        topics.iter().filter(|it| it.state == TopicState::Promoting || (it.fenced && it.state.is_mirror()));
    unsettled.max_by_key(|it| it.error.is_some()).map(|it| match it.state {
        TopicState::Promoting => format!(
            "topic {} is still being promoted: {}",
            it.topic,
            it.error.as_deref().unwrap_or("it is waiting")
        ),
        _ => format!("the promotion was cancelled, but topic {} may still be fenced at the source", it.topic),
    })
}

fn summary(links: &[LinkStatus]) -> Table {
    let row = |link: &LinkStatus| {
        let count = |is_counted: fn(&&TopicStatus) -> bool| link.topics.iter().filter(is_counted).count();
        let problems = link.errors.len()
            + count(|it| it.error.is_some() || it.late_records > 0)
            + link.groups.iter().filter(|it| it.error.is_some()).count();
        let (mirrors, promoted) =
            (count(|it| it.state.is_mirror()), count(|it| it.state == TopicState::Promoted));
        vec![
            json!(link.link),
            json!(link.source),
            json!(link.paused),
            json!(mirrors),
            json!(promoted),
            json!(problems),
        ]
    };
    Table::list(&["link", "source", "paused", "mirrors", "promoted", "problems"], links.iter().map(row))
}

fn execute(client: &mut Client, name: &str, command: &Command) -> anyhow::Result<Outcome> {
    match client::links::run(client, name, command) {
        Err(client::Error::Refused { code, message: Some(message) })
            if code == model::ErrorCode::InvalidConfig.code() =>
        {
            bail!(message)
        }
        Err(error) if !matches!(error, client::Error::Refused { .. } | client::Error::Protocol(_)) => {
            Err(error).context("the outcome is unknown, so see `millrace link status`")
        }
        outcome => Ok(outcome?),
    }
}

fn status(client: &mut Client, name: &str, refresh: bool) -> anyhow::Result<LinkStatus> {
    let mut found: Vec<LinkStatus> =
        client::links::status(client, &Query { link: Some(name.to_owned()), refresh })?;
    found.pop().with_context(|| format!("there is no link {name}; see `millrace link list`"))
}

/// Print the tables that have rows.
fn print_all(tables: impl IntoIterator<Item = Table>) -> anyhow::Result<()> {
    let texts: Vec<_> =
        tables.into_iter().filter(|it| !it.rows.is_empty()).map(|it| it.to_string()).collect();
    logging::print(&texts.join("\n")).context("cannot write to standard output")
}
