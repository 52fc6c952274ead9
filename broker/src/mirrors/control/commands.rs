//! Carries out the commands of `millrace link` on the active controller.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use model::Uuid;
use runtime::Effects;

use super::Keeper;
use super::topics::TOPICS_AT_ONCE;
use crate::config::Settings;
use crate::metadata::decide::mirrors::{SourceTopic, refused};
use crate::metadata::mirrors::{Link, MirrorState, Promotion};
use crate::metadata::{ControllerError, validate_topic_name};
use crate::mirrors::api::{Command, Options, Outcome, Pattern};
use crate::mirrors::source::topics::Layout;
use crate::mirrors::{describe, within};
use crate::shard::services::ShardServices;

/// Both together are shorter than a broker's wait for the controller.
const SOURCE_TIME: Duration = Duration::from_secs(10);
const FOLLOW_UP_TIME: Duration = Duration::from_secs(3);

const NO_TOPICS: &str =
    "no topic of the source matches (write a|b for several), or the link may not describe any";

const NAME_BYTES_MAX: usize = 64;
const SOURCE_BYTES_MAX: usize = 4_096;
const THROTTLE_MIN: u64 = 1_024;
/// The two lists of an outcome have to fit one string of a response.
const LIST_BYTES_MAX: usize = 15_000;

pub(crate) async fn execute<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    name: &str,
    command: Command,
) -> Result<Outcome, ControllerError> {
    let outcome = run(shard, name, command).await;
    outcome.map_err(|error| error.downcast().unwrap_or_else(|error| refused(describe(&error))))
}

async fn run<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    name: &str,
    command: Command,
) -> anyhow::Result<Outcome> {
    ensure!(
        name.len() <= NAME_BYTES_MAX && validate_topic_name(name).is_ok(),
        "a link's name has up to {NAME_BYTES_MAX} letters, digits, '.', '_' and '-'"
    );
    let image = crate::shard::controller_requests::authoritative_image(shard).await?;
    let link = match (image.link(name), &command) {
        (None, Command::Create(_)) => {
            Link { name: name.to_owned(), id: shard.effects.random(), ..Link::default() }
        }
        (Some(_), Command::Create(_)) => bail!("it exists already; see `millrace link alter`"),
        (link, _) => link.context("there is no such link; see `millrace link list`")?,
    };
    let (security, id) = (image.link_security(name), shard.effects.random());
    let mut keeper = Keeper::new(shard, link, security.clone());
    let topics = match command {
        Command::Create(options) | Command::Alter(options) => {
            return Box::pin(define(shard, keeper.link, security, options)).await;
        }
        Command::Pause | Command::Resume => {
            keeper.link.is_paused = matches!(command, Command::Pause);
            keeper
                .change(&[], &mut |change| {
                    change.save(None);
                    Ok(())
                })
                .await?;
            image.mirrors(name).count()
        }
        Command::Delete => keeper.change(&[], &mut |change| change.delete()).await.map(|()| 0)?,
        Command::Promote { topics, fence, timeout_ms } => {
            ensure!(!keeper.link.is_paused, "the link is paused; resume it first");
            let promotion =
                Promotion { id, deadline_ms: keeper.now_ms() + i64::from(timeout_ms), fences: fence };
            keeper.begin(topics.as_deref(), MirrorState::Promoting(promotion)).await?
        }
        Command::Failover { topics } => {
            keeper.begin(topics.as_deref(), MirrorState::Sealing { id, is_planned: false }).await?
        }
        Command::Resync { topics } => Box::pin(resync(shard, keeper.link, security, &topics)).await?,
    };
    Ok(Outcome { topics, ..Outcome::default() })
}

fn apply(link: &mut Link, security: &mut Settings, options: &Options) -> anyhow::Result<()> {
    if let Some(source) = options.source.as_ref().filter(|it| **it != link.source) {
        // Otherwise the stored password could be sent to any host.
        ensure!(
            security.is_empty() || options.security.is_some(),
            "another --source needs --source-profile again"
        );
        ensure!(source.len() <= SOURCE_BYTES_MAX, "--source has at most {SOURCE_BYTES_MAX} bytes");
        link.source.clone_from(source);
    }
    client::links::addresses(&link.source)?;
    for (pattern, given) in [(&mut link.topics, &options.topics), (&mut link.groups, &options.groups)] {
        Pattern::new(given.as_deref())?;
        *pattern = given.clone().or(pattern.take());
    }
    link.copies_acls = options.acls.unwrap_or(link.copies_acls);
    link.throttle = options.throttle.or(link.throttle).filter(|rate| *rate > 0);
    ensure!(
        link.throttle.is_none_or(|rate| rate >= THROTTLE_MIN),
        "--throttle is at least {THROTTLE_MIN} bytes per second, or 0 for none"
    );
    options.security.iter().for_each(|given| security.clone_from(given));
    Ok(())
}

/// Create or alter a link.
async fn define<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    mut link: Link,
    mut security: Settings,
    options: Options,
) -> anyhow::Result<Outcome> {
    apply(&mut link, &mut security, &options)?;
    let (mut keeper, mut topics, mut problems) = (Keeper::new(shard, link, security), Vec::new(), Vec::new());
    let needs_source =
        options.source.is_some() || options.security.is_some() || options.adopt || options.dry_run;
    if needs_source {
        let layout = keeper.introduce().await?;
        topics = keeper.select(&layout).await?;
        let unreadable = topics.iter().filter(|it| !layout.topics[&it.name].is_readable);
        problems
            .extend(unreadable.map(|it| format!("topic {}: the link lacks the Read permission", it.name)));
        problems.extend(topics.is_empty().then(|| NO_TOPICS.to_owned()));
    }
    let count = if needs_source { topics.len() } else { shard.image().mirrors(&keeper.link.name).count() };
    let names = shortened(topics.iter().filter(|_| options.dry_run).map(|it| it.name.clone()).collect());
    if options.dry_run {
        let checked = within(
            &shard.effects,
            SOURCE_TIME,
            Box::pin(keeper.rehearse(topics, options.adopt, &mut problems)),
        )
        .await;
        checked.context("the checks took more than 10 s; try fewer topics at a time")??;
    } else {
        keeper
            .change(&[], &mut |change| {
                change.save(options.security.as_ref());
                topics
                    .iter()
                    .filter(|_| options.adopt)
                    .for_each(|topic| change.adopt(topic, keeper.now_ms()));
                Ok(())
            })
            .await?;
        keeper.follow_up(needs_source).await;
    }
    problems.extend(
        keeper.findings.take().topics.into_iter().map(|(topic, problem)| format!("topic {topic}: {problem}")),
    );
    Ok(Outcome { topics: count, names, problems: shortened(problems) })
}

/// Delete mirrors, so that the link creates them again.
async fn resync<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    link: Link,
    security: Settings,
    topics: &str,
) -> anyhow::Result<usize> {
    ensure!(!link.is_paused, "the link is paused; resume it first");
    let (pattern, former_cluster, mut count) = (Pattern::new(Some(topics))?, link.cluster_id.clone(), 0);
    let mut keeper = Keeper::new(shard, Link { cluster_id: String::new(), ..link }, security);
    let layout = keeper.introduce().await?;
    keeper
        .change(&[], &mut |change| {
            for (topic, mirror) in change.image.mirrors(&keeper.link.name) {
                let (name, is_stopped) = (&topic.name, matches!(mirror.state, MirrorState::Stopped { .. }));
                if !pattern.matches(name) {
                    if former_cluster != layout.cluster_id && !is_stopped {
                        return Err(refused(format!(
                            "the source is another cluster, and {name} has not stopped yet; try again"
                        )));
                    }
                    continue;
                }
                if mirror.owns_fence
                    || matches!(mirror.state, MirrorState::Promoting(_) | MirrorState::Sealing { .. })
                {
                    return Err(refused(format!("topic {name} is being promoted")));
                }
                layout
                    .topic(name)
                    .map_err(|error| refused(format!("{error}, so its mirror may be the only copy")))?;
                change.discard(topic);
                count += 1;
            }
            change.save(None);
            if count == 0 { Err(no_match()) } else { Ok(()) }
        })
        .await?;
    keeper.follow_up(true).await;
    Ok(count)
}

fn no_match() -> ControllerError {
    refused("no mirror matches; see `millrace link status`")
}

fn shortened(mut problems: Vec<String>) -> Vec<String> {
    let mut bytes = 0;
    let too_many = problems.iter().position(|it| {
        bytes += serde_json::json!(it).to_string().len() + 1;
        bytes > LIST_BYTES_MAX
    });
    if let Some(at) = too_many {
        let left_out = problems.split_off(at).len();
        problems.push(format!("and {left_out} more"));
    }
    problems
}

impl<E: Effects> Keeper<E> {
    /// Read the source's metadata, and take over its cluster id.
    async fn introduce(&mut self) -> anyhow::Result<Layout> {
        let layout = within(&self.shard.effects, SOURCE_TIME, self.source.layout(None, true)).await;
        let layout = layout.with_context(|| format!("{} does not respond", self.link.source))??;
        ensure!(layout.cluster_id != self.shard.identity.cluster_id, "the source has the id of this cluster");
        ensure!(layout.cluster_id.len() <= 4 * NAME_BYTES_MAX, "the source's cluster id is too long");
        self.link.cluster_id.clone_from(&layout.cluster_id);
        Ok(layout)
    }

    /// After the link was saved, create its mirrors before the command returns. What is left is done in the background.
    async fn follow_up(&mut self, is_source_up: bool) {
        self.link.revision += 1;
        if is_source_up && !self.link.is_paused {
            within(&self.shard.effects, FOLLOW_UP_TIME, Box::pin(self.copy_topics(None))).await;
        }
    }

    /// Begin a promotion or a failover. Returns the number of topics.
    async fn begin(&self, topics: Option<&str>, state: MirrorState) -> anyhow::Result<usize> {
        let (pattern, mut count) = (Pattern::new(topics)?, 0);
        if matches!(state, MirrorState::Promoting(_)) {
            // A topic may be newer than the last round.
            within(&self.shard.effects, FOLLOW_UP_TIME, Box::pin(self.copy_topics(None))).await;
        }
        self.change(&[], &mut |change| {
            let mut refusal = None;
            change.update(|topic, mirror| match (&mirror.state, &state) {
                _ if !pattern.matches(&topic.name) => {}
                (MirrorState::Stopped { .. } | MirrorState::Adopting, MirrorState::Promoting(_)) => {
                    refusal = Some(refused(format!(
                        "topic {} is not being copied; see `millrace link status`",
                        topic.name
                    )));
                }
                (MirrorState::Sealing { .. }, MirrorState::Promoting(_)) => count += 1,
                _ => (mirror.state, mirror.cancelled, count) = (state.clone(), None, count + 1),
            });
            refusal.or_else(|| (count == 0).then(no_match)).map_or(Ok(()), Err)
        })
        .await?;
        Ok(count)
    }

    /// Find what would not be copied, and change nothing.
    async fn rehearse(
        &self,
        mut topics: Vec<SourceTopic>,
        adopts: bool,
        problems: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        let mut of_topics = BTreeMap::new();
        while !topics.is_empty() {
            let mut some = self
                .with_settings(topics.split_off(topics.len().saturating_sub(TOPICS_AT_ONCE)), &mut of_topics)
                .await?;
            self.change(&[], &mut |change| {
                some.retain(|it| !(adopts && change.can_adopt(it)));
                of_topics.extend(change.follow(&some, 0, || Uuid::random(|| self.shard.effects.random())));
                (change.records, change.others) = Default::default();
                Ok(())
            })
            .await?;
        }
        self.findings.borrow_mut().topics = of_topics;
        let mut note = |what: &str, outcome: anyhow::Result<()>| {
            problems.extend(outcome.err().map(|error| format!("{what}: {}", describe(&error))))
        };
        note("groups", self.check_groups().await);
        if self.link.copies_acls {
            note("ACLs", self.check_authorizer());
            note(
                "ACLs",
                self.source.acls().await.and_then(|it| it.skipped.map_or(Ok(()), |problem| bail!(problem))),
            );
            note("quotas", self.source.quotas().await.map(drop));
            note("users", self.compare_users().await);
            problems.extend(
                self.findings
                    .borrow()
                    .missing_users
                    .iter()
                    .map(|user| format!("user {user} does not exist here")),
            );
        }
        Ok(())
    }

    async fn check_groups(&self) -> anyhow::Result<()> {
        let (pattern, mut count) = (Pattern::new(self.link.groups.as_deref())?, 0);
        for broker in self.source.layout(Some(&[]), false).await?.brokers.values() {
            let mut groups = self.source.groups(broker).await?;
            groups.retain(|it| pattern.matches(&it.id));
            count += groups.len();
            for some in groups.chunks(super::offsets::GROUPS_AT_ONCE) {
                for (group, offsets) in self.source.offsets(broker, some, false).await? {
                    offsets.with_context(|| format!("cannot read the offsets of {group}"))?;
                }
            }
        }
        ensure!(count > 0, "no group of the source matches, or the link may not describe any");
        Ok(())
    }
}
