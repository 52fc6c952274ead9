//! Adds a file's objects to the topology, and reports those that it could not take over.
//!
//! A file changes nothing if it is malformed or has an invalid policy. After that each object stands alone, and repeating an import
//! is harmless.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use admin::http::{StatusCode, header};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use topology::{Change, Destination, Name, Policy, PolicyKind, PolicySpec, RoutingTable};

use super::parameters::{Encoded, GlobalParameter, Parameter};
use super::report::{Note, Report};
use super::users::{Options, UserSections};
use super::{OPERATOR_POLICY, UnknownFields, is_reserved, policies};
use crate::accounts::{TopicInput, UserInput};
use crate::call::Call;
use crate::input::{self, short};
use crate::json::{merge, table};
use crate::permissions::patterns::Patterns;
use crate::rates::Rates;
use crate::reply::{self, Reply};
use crate::resources::bindings::BindingInput;
use crate::resources::exchanges::ExchangeInput;
use crate::resources::policies::PolicyInput;
use crate::resources::queues::QueueInput;
use crate::resources::vhosts::VhostInput;
use crate::{AccessRules, Error, Need, Result, Session};

/// Changes in flight, which share commits.
pub(super) const CHANGES_AT_ONCE: usize = 256;
const QUEUE_TYPE: &str = "x-queue-type";

#[derive(Deserialize)]
struct Definitions {
    vhosts: Section<VhostInput>,
    policies: Section<PolicyInput>,
    parameters: Section<Parameter>,
    exchanges: Section<ExchangeInput>,
    queues: Section<TypedQueue>,
    bindings: Section<Link>,
    users: Section<UserInput>,
    permissions: Section<Patterns>,
    topic_permissions: Section<TopicInput>,
    global_parameters: Section<GlobalParameter>,
    /// The export of one virtual host has its properties here.
    metadata: Option<VhostInput>,
    limits: Option<Encoded>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

type Section<T> = Option<Vec<Item<T>>>;

#[derive(Deserialize)]
pub(super) struct Item<T> {
    pub(super) vhost: Option<String>,
    #[serde(alias = "user", alias = "destination")]
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) fields: T,
    #[serde(flatten)]
    pub(super) unknown: UnknownFields,
}

#[derive(Deserialize)]
struct TypedQueue {
    /// Only `rabbitmqctl` exports it. Old queues have no `x-queue-type`, and must not get the default type of their virtual host.
    #[serde(rename = "type")]
    kind: Option<String>,
    #[serde(flatten)]
    queue: QueueInput,
}

impl TypedQueue {
    fn into_change(mut self, vhost: Name, name: &str) -> Result<Change> {
        self.queue.durable.0.get_or_insert(true);
        let stated = self.queue.arguments.0.get(QUEUE_TYPE);
        // Some versions of RabbitMQ store this for a queue that was declared without a type.
        let is_undefined = stated.and_then(|it| it.as_str()) == Some("undefined");
        let kind = self.kind.or_else(|| is_undefined.then(|| "classic".to_owned()));
        if let Some(kind) = kind.filter(|_| stated.is_none() || is_undefined) {
            let short_name = kind.strip_prefix("rabbit_").and_then(|it| it.strip_suffix("_queue"));
            self.queue.arguments.0.insert(QUEUE_TYPE, short_name.unwrap_or(&kind));
        }
        self.queue.into_change(vhost, name)
    }
}

#[derive(Deserialize)]
struct Link {
    source: String,
    destination_type: DestinationType,
    #[serde(flatten)]
    binding: BindingInput,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum DestinationType {
    Queue,
    Exchange,
}

impl<T> Item<T> {
    pub(super) fn note(&self, kind: &'static str, reason: &str) -> Note {
        Note {
            kind,
            vhost: self.vhost.clone(),
            name: self.name.clone(),
            reason: reason.to_owned(),
            commands: Vec::new(),
        }
    }
}

impl Definitions {
    fn take_users(&mut self) -> UserSections {
        UserSections {
            users: self.users.take().unwrap_or_default(),
            permissions: self.permissions.take().unwrap_or_default(),
            topic_permissions: self.topic_permissions.take().unwrap_or_default(),
        }
    }

    /// Take the runtime parameters and the limits of virtual hosts, and leave the operator policies.
    fn take_parameters(&mut self, has_target: bool) -> Vec<Item<Parameter>> {
        let vhosts = self.vhosts.iter_mut().flatten().filter(|_| !has_target);
        let limits = vhosts
            .map(|it| (Some(it.name.clone()), it.fields.limits.take()))
            .chain([(None, self.limits.take())]);
        let listed = self
            .parameters
            .get_or_insert_default()
            .extract_if(.., |it| it.fields.component != OPERATOR_POLICY);
        let all = limits.filter_map(|(vhost, limits)| Parameter::of_limits(vhost, limits)).chain(listed);
        // RabbitMQ exports limits in both forms. The last item with a key applies.
        let keyed = all.map(|it| ((it.vhost.clone(), it.fields.component.clone(), it.name.clone()), it));
        BTreeMap::from_iter(keyed).into_values().collect()
    }

    fn has_policies(&self) -> bool {
        self.policies.iter().flatten().next().is_some()
            || self.parameters.iter().flatten().any(|item| item.fields.component == OPERATOR_POLICY)
    }

    /// Whether its objects belong to more than one virtual host.
    fn has_several_vhosts(&self) -> bool {
        fn vhosts<T>(section: &Section<T>) -> impl Iterator<Item = &String> {
            section.iter().flatten().filter_map(|item| item.vhost.as_ref())
        }
        let mut all = (vhosts(&self.policies).chain(vhosts(&self.parameters)))
            .chain(vhosts(&self.exchanges))
            .chain(vhosts(&self.queues))
            .chain(vhosts(&self.bindings));
        all.next().is_some_and(|first| all.any(|other| other != first))
    }
}

/// A valid policy that has yet to be applied.
#[derive(Clone)]
struct ReadyPolicy {
    note: Note,
    vhost: Name,
    kind: PolicyKind,
    spec: PolicySpec,
}

/// Why a declaration leaves an existing object as it is although the file has other arguments, which a redeclaration does not compare.
fn other_arguments(routing: &RoutingTable, change: &Change) -> Option<String> {
    let (wanted, current) = match change {
        Change::DeclareQueue { vhost, name, spec, .. } => {
            (&spec.arguments, &routing.vhost(vhost)?.queue(name)?.spec.arguments)
        }
        Change::DeclareExchange { vhost, name, spec } => {
            (&spec.arguments, &routing.vhost(vhost)?.exchange(name)?.spec.arguments)
        }
        _ => return None,
    };
    let mut names = wanted.iter().chain(current.iter()).map(|(name, _)| name);
    let (wanted, current) = (table(wanted), table(current));
    let name = names.find(|name| *name != QUEUE_TYPE && wanted[name] != current[name])?;
    Some(format!("it exists with another value of the argument {name}"))
}

/// RabbitMQ exports the queues of its MQTT sessions. No client would ever consume them here.
fn reason_to_skip_queue(name: &str) -> Option<&'static str> {
    let is_mqtt = name.starts_with("mqtt-will-")
        || (name.starts_with("mqtt-subscription-") && (name.ends_with("qos0") || name.ends_with("qos1")));
    match name {
        _ if is_reserved(name) => Some("the name is reserved"),
        _ if is_mqtt => Some("it belongs to an MQTT session, which its client has to start again"),
        _ => None,
    }
}

pub(super) struct Import<C> {
    /// The request, or nothing in a preview.
    pub(super) call: C,
    /// The virtual host of the path, which replaces those in the file.
    target: Option<Name>,
    pub(super) report: Report,
}

impl<C> Import<C> {
    pub(super) fn vhost_of(&self, named: Option<&str>) -> Result<Name> {
        let no_vhost = || Error::bad_request("it has no vhost; name the virtual host to import into");
        short("the virtual host name", self.target.as_deref().or(named).ok_or_else(no_vhost)?)
    }

    fn skip_fields(&mut self, of: &Note, names: &[String]) {
        for name in names {
            self.report
                .skip(Note { reason: format!("{name} is left out: it is not supported"), ..of.clone() });
        }
    }

    /// Report the items that have a reason to be skipped, and return the others.
    fn sift<T>(
        &mut self,
        kind: &'static str,
        section: Section<T>,
        reason: impl Fn(&Item<T>) -> Option<&'static str>,
    ) -> Vec<Item<T>> {
        let mut items = section.unwrap_or_default();
        items.retain(|item| {
            reason(item).inspect(|reason| self.report.skip(item.note(kind, reason))).is_none()
        });
        items
    }

    fn fail_policy(&mut self, note: Note, problem: &str) {
        let problem = Vec::from_iter(problem.split_whitespace()).join(" ");
        let reason =
            format!("{problem}; nothing was imported, because another policy could apply in its place");
        self.report.fail(Note { reason, ..note });
    }

    fn check_policy(&mut self, kind: PolicyKind, item: Item<PolicyInput>) -> Option<ReadyPolicy> {
        let note = item.note(if kind == PolicyKind::User { "policy" } else { "operator policy" }, "");
        self.skip_fields(&note, &item.unknown.0);
        let mut spec = item.fields.into_spec();
        let mut report = |difference: policies::Difference| {
            let key = Note { kind: "policy key", ..note.clone() };
            match difference {
                policies::Difference::LeftOut(reason) => self.report.skip(Note { reason, ..key }),
                policies::Difference::Adapted(reason) => {
                    self.report.adapt(Note { reason: reason.into(), ..key })
                }
            }
        };
        if !policies::adapt(kind, &mut spec, &mut report) {
            return None;
        }
        let checked = Policy::check(kind, &item.name, &spec).map_err(Error::from);
        match checked.and_then(|()| self.vhost_of(item.vhost.as_deref())) {
            Ok(vhost) => Some(ReadyPolicy { note, vhost, kind, spec }),
            Err(error) => {
                self.fail_policy(note, &error.reason);
                None
            }
        }
    }

    fn check_policies(
        &mut self,
        policies: Section<PolicyInput>,
        operator_policies: Section<Parameter>,
    ) -> Vec<ReadyPolicy> {
        let policies = policies.into_iter().flatten();
        let mut ready: Vec<_> =
            policies.filter_map(|item| self.check_policy(PolicyKind::User, item)).collect();
        for item in operator_policies.into_iter().flatten() {
            match item.fields.to_policy() {
                Some(fields) => {
                    let policy = Item { vhost: item.vhost, name: item.name, fields, unknown: item.unknown };
                    ready.extend(self.check_policy(PolicyKind::Operator, policy));
                }
                None => self.fail_policy(item.note("parameter", ""), "its value is not a policy"),
            }
        }
        ready
    }
}

impl Import<()> {
    /// Fail the queues with arguments that RabbitMQ refuses too.
    fn check_queues(&mut self, queues: Section<TypedQueue>, vhosts: Section<VhostInput>) {
        let defaults = BTreeMap::from_iter(vhosts.into_iter().flatten().filter_map(|it| {
            Some((it.name, it.fields.into_spec(None).ok()?.default_queue_type.unwrap_or("classic".into())))
        }));
        let table = RoutingTable::default();
        for item in queues.into_iter().flatten().filter(|it| reason_to_skip_queue(&it.name).is_none()) {
            let (note, default) = (item.note("queue", ""), item.vhost.and_then(|it| defaults.get(&it)));
            let Ok(Change::DeclareQueue { name, mut spec, .. }) =
                item.fields.into_change("/".into(), &item.name)
            else {
                continue;
            };
            let is_typed = spec.arguments.get(QUEUE_TYPE).is_some();
            // A virtual host that the file does not define can have any default type.
            let kinds = match default {
                _ if is_typed || !spec.durable || spec.auto_delete => vec!["classic"],
                Some(kind) => vec![&**kind],
                None => vec!["stream", "quorum", "classic"],
            };
            (spec.durable, spec.auto_delete) = (true, false);
            let outcomes = kinds.into_iter().map(|kind| {
                if !is_typed {
                    spec.arguments.insert(QUEUE_TYPE, kind);
                }
                table.check_queue("/", &name, &spec).map(drop)
            });
            if let Some(Err(error)) = outcomes.reduce(std::result::Result::or) {
                self.report
                    .fail(Note { reason: Error::from(error).reason.replace(" in vhost '/'", ""), ..note });
            }
        }
    }
}

impl Import<&Call<'_>> {
    fn apply<T>(
        &mut self,
        kind: &'static str,
        items: Vec<Item<T>>,
        to_change: &dyn Fn(T, Name, &str) -> Result<Change>,
    ) -> Result<()> {
        let mut items = items.into_iter();
        while items.len() > 0 {
            let mut batch = Vec::new();
            for item in items.by_ref().take(CHANGES_AT_ONCE) {
                let note = item.note(kind, "");
                self.skip_fields(&note, &item.unknown.0);
                let vhost = self.vhost_of(item.vhost.as_deref());
                match vhost.and_then(|vhost| to_change(item.fields, vhost, &item.name)) {
                    Ok(change) => {
                        let reason = other_arguments(&self.call.context().table, &change).unwrap_or_default();
                        batch.push((Note { reason, ..note }, change));
                    }
                    Err(error) => self.report.record(note, Err(error))?,
                }
            }
            let (notes, changes): (Vec<_>, _) = batch.into_iter().unzip();
            for (note, outcome) in notes.into_iter().zip(self.call.session.import(changes)?) {
                self.report.record(note, outcome)?;
            }
        }
        Ok(())
    }

    /// No policy may take effect without those that override it, even for a moment: its TTL or length limit would drop messages.
    fn apply_policies(&mut self, mut policies: Vec<ReadyPolicy>) -> Result<()> {
        let rank = |it: &ReadyPolicy| (it.kind, Reverse(it.spec.priority));
        policies.sort_by(|left, right| (rank(left), &left.note.name).cmp(&(rank(right), &right.note.name)));
        // Policies of different virtual hosts do not affect each other, so a batch has the next one of each.
        let (mut batches, mut counts) = (BTreeMap::<usize, Vec<_>>::new(), BTreeMap::<Name, usize>::new());
        for policy in policies {
            let count = counts.entry(policy.vhost.clone()).or_default();
            batches.entry(*count).or_default().push(policy);
            *count += 1;
        }
        let mut incomplete = BTreeSet::new();
        for policies in batches.values().flat_map(|policies| policies.chunks(CHANGES_AT_ONCE)) {
            let mut batch = Vec::new();
            for ReadyPolicy { note, vhost, kind, spec } in policies.iter().cloned() {
                if incomplete.contains(&vhost) {
                    let reason = "it could apply in place of a policy that has failed".to_owned();
                    self.report.fail(Note { reason, ..note });
                    continue;
                }
                let change =
                    Change::PutPolicy { vhost: vhost.clone(), kind, name: note.name.as_str().into(), spec };
                batch.push(((note, vhost), change));
            }
            let (notes, changes): (Vec<_>, _) = batch.into_iter().unzip();
            for ((note, vhost), outcome) in notes.into_iter().zip(self.call.session.import(changes)?) {
                incomplete.extend(outcome.is_err().then_some(vhost));
                self.report.record(note, outcome)?;
            }
        }
        Ok(())
    }

    fn vhosts(&mut self, section: Section<VhostInput>, metadata: Option<VhostInput>) -> Result<()> {
        let (routing, has_target) = (&self.call.context().table, self.target.is_some());
        if let Some(metadata) = metadata {
            let current = self.target.as_ref().and_then(|name| routing.vhost(name)).map(|it| &*it.spec);
            let name = self.target.as_deref().unwrap_or_default().to_owned();
            let note = Note { kind: "vhost", name, ..Note::default() };
            self.skip_fields(&note, &metadata.unknown_fields());
            if metadata.into_spec(current).ok().as_ref() != current {
                let reason = "it keeps its own description, tags and default queue type".to_owned();
                self.report.skip(Note { reason, ..note });
            }
        }
        let mut vhosts =
            self.sift("vhost", section, |_| has_target.then_some("the import is into one virtual host"));
        for item in &mut vhosts {
            item.vhost = Some(item.name.clone());
            item.unknown.0 = item.fields.unknown_fields();
        }
        self.apply("vhost", vhosts, &|input, vhost, _| {
            let spec = input.into_spec(routing.vhost(&vhost).map(|it| &*it.spec))?;
            Ok(Change::PutVhost { vhost, spec })
        })
    }

    fn user_options(&self) -> Result<Options<'_>> {
        let mut settings = self.call.session.login_settings()?;
        if self.call.flag("skip_users")? {
            settings.obstacle = Some("users and permissions are imported only with --users".to_owned());
        }
        Ok(Options {
            settings,
            target: self.target.as_deref(),
            local_users: self.call.query.get("local_users").map_or("guest", String::as_str),
            is_strict: self.call.flag("strict")?,
        })
    }

    fn run(&mut self, mut file: Definitions) -> Result<()> {
        // A policy of one virtual host would apply to the queues of the others, and could delete their messages.
        let mixes_vhosts = self.target.is_some() && file.has_several_vhosts();
        if mixes_vhosts && file.has_policies() {
            return Err(Error::bad_request(
                "the file has several virtual hosts, whose queues and policies would be mixed in one; import it without naming a virtual host",
            ));
        }
        let rules = self.call.session.access_rules()?;
        let (plan, of_users) = file.take_users().plan(&rules, &self.user_options()?)?;
        let parameters = file.take_parameters(self.target.is_some());
        let policies = self.check_policies(file.policies, file.parameters);
        let reason = mixes_vhosts.then_some("the file has several virtual hosts, and the import is into one");
        let parameters = self.sift("parameter", Some(parameters), |_| reason);
        let parameters = self.check_parameters(&self.call.context().table, &parameters);
        if self.report.failed_count > 0 {
            return Ok(());
        }
        self.skip_fields(&Note { kind: "section", ..Note::default() }, &file.unknown.0);
        self.vhosts(file.vhosts, file.metadata)?;
        let exchanges = self.sift("exchange", file.exchanges, |item| {
            is_reserved(&item.name).then_some("the name is reserved")
        });
        self.apply("exchange", exchanges, &|mut exchange, vhost, name| {
            exchange.durable.0.get_or_insert(true);
            exchange.into_change(vhost, name)
        })?;
        let queues = self.sift("queue", file.queues, |item| reason_to_skip_queue(&item.name));
        self.apply("queue", queues, &TypedQueue::into_change)?;
        let bindings = self.sift("binding", file.bindings, |item| match item.fields.destination_type {
            _ if item.fields.source.is_empty() => Some("bindings of the default exchange are implicit"),
            DestinationType::Queue => reason_to_skip_queue(&item.name),
            DestinationType::Exchange => None,
        });
        self.apply("binding", bindings, &|link, vhost, name| {
            let destination = match link.destination_type {
                DestinationType::Queue => Destination::Queue,
                DestinationType::Exchange => Destination::Exchange,
            };
            let (source, name) = (short("the source", &link.source)?, short("the destination", name)?);
            Ok(Change::Bind {
                vhost,
                binding: link.binding.into_binding(source, destination(name))?,
                by: None,
            })
        })?;
        // A policy may dead-letter the messages of an existing queue at once, so its exchange needs its bindings first.
        self.apply_policies(policies)?;
        plan.apply(self.call.session)?;
        self.report.append(of_users);
        // They come last, so that a limit does not refuse the queues of its own file.
        self.apply_parameters(&parameters)?;
        let reason = self.target.is_some().then_some("the import is into one virtual host");
        let globals = self.sift("global parameter", file.global_parameters, |_| reason);
        self.apply_global_parameters(&globals)
    }
}

/// The field `file` of a form upload, as `curl -F file=@definitions.json` sends it.
fn uploaded_file<'a>(call: &Call<'a>) -> Option<&'a [u8]> {
    let parameters =
        call.headers.get(header::CONTENT_TYPE)?.to_str().ok()?.strip_prefix("multipart/form-data")?;
    let boundary = parameters.split(';').find_map(|parameter| parameter.trim().strip_prefix("boundary="))?;
    let delimiter = format!("\r\n--{}", boundary.trim_matches('"'));
    let mut parts =
        str::from_utf8(call.body).ok()?.split(&delimiter).filter_map(|part| part.split_once("\r\n\r\n"));
    parts.find_map(|(head, content)| head.contains(" name=\"file\"").then_some(content.as_bytes()))
}

pub(crate) fn import(call: &Call<'_>) -> Result<Reply> {
    call.session.require(Need::Administrator)?;
    let target = call.parameter("VHOST").map(|_| call.vhost()).transpose()?.map(|vhost| vhost.name.clone());
    let wants_report = call.flag("report")?;
    let mut import = Import { call, target, report: Report::default() };
    import.run(input::document(uploaded_file(call).unwrap_or(call.body))?)?;
    let report = import.report;
    // rabbitmqadmin discards the report, and refers its user to the log.
    if report.skipped_count > 0 {
        let kinds = BTreeSet::from_iter(report.skipped.iter().map(|note| note.kind));
        tracing::warn!(
            count = report.skipped_count,
            ?kinds,
            "an import of definitions skipped objects; `millrace queue import` lists them"
        );
    }
    match report.failed.first() {
        Some(Note { kind, name, reason, .. }) => {
            let error =
                json!({"error": "bad_request", "reason": format!("cannot import {kind} '{name}': {reason}")});
            Ok(reply::with_status(StatusCode::BAD_REQUEST, &merge(json!(report), error)))
        }
        None if wants_report || report.skipped_count > 0 => call.respond(json!(report)),
        None => Ok(reply::no_content()),
    }
}

/// Check a definitions file without a broker. Returns the number of `objects` by kind, and what an empty broker with an authorizer would
/// report about its users, queues, policies and parameters. `local_users` are those that RabbitMQ admits only on loopback, separated by commas.
pub fn preview(file: &[u8], local_users: &str) -> Result<Json> {
    fn count<T>(section: &Section<T>) -> usize {
        section.as_ref().map_or(0, Vec::len)
    }
    let mut file: Definitions = input::document(file)?;
    let objects = json!({
        "users": count(&file.users), "permissions": count(&file.permissions), "vhosts": count(&file.vhosts),
        "exchanges": count(&file.exchanges), "queues": count(&file.queues), "bindings": count(&file.bindings),
        "policies": count(&file.policies), "topic_permissions": count(&file.topic_permissions),
    });
    let rules = AccessRules {
        authorizer: Some(Default::default()),
        acls: Default::default(),
        users: Default::default(),
    };
    let (_, report) =
        file.take_users().plan(&rules, &Options { local_users, is_strict: true, ..Options::default() })?;
    // The export of one virtual host names none in its policies.
    let mut import = Import { call: (), target: Some("/".into()), report };
    let parameters = file.take_parameters(false);
    import.check_policies(file.policies, file.parameters);
    import.check_queues(file.queues, file.vhosts);
    import.check_parameters(&RoutingTable::default(), &parameters);
    import.skip_fields(&Note { kind: "section", ..Note::default() }, &file.unknown.0);
    match import.report.failed.first() {
        Some(Note { kind, name, reason, .. }) => {
            Err(Error::bad_request(format!("{kind} '{name}': {reason}")))
        }
        None => Ok(merge(json!(import.report), json!({"objects": objects}))),
    }
}

/// Import a definitions file as `POST /api/definitions` does, and return the report.
pub fn load(session: &dyn Session, file: &[u8]) -> Result<Json> {
    let rates = Rates::default();
    let call = Call {
        session,
        rates: rates.for_request(),
        parameters: Vec::new(),
        query: BTreeMap::new(),
        headers: header::HeaderMap::new(),
        body: file,
    };
    let mut import = Import { call: &call, target: None, report: Report::default() };
    import.run(input::document(file)?)?;
    Ok(json!(import.report))
}
