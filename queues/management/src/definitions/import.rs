//! Adds a file's objects to the topology, and reports those that it could not take over.
//!
//! A malformed file changes nothing. After that each object stands alone, and repeating an import is harmless.

use std::collections::BTreeSet;

use admin::http::{StatusCode, header};
use security::acl::revocation;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use topology::{Change, Destination, Name, PolicyKind};

use super::permissions::acl_commands;
use super::{OPERATOR_POLICY, is_reserved};
use crate::call::Call;
use crate::input::{self, short};
use crate::json::merge;
use crate::permissions::patterns::Patterns;
use crate::reply::{self, Reply};
use crate::resources::bindings::BindingInput;
use crate::resources::exchanges::ExchangeInput;
use crate::resources::policies::PolicyInput;
use crate::resources::queues::QueueInput;
use crate::resources::vhosts::VhostInput;
use crate::{AccessRules, Error, Need, Result};

/// Changes in flight, which share commits.
const CHANGES_AT_ONCE: usize = 256;
/// Further skipped or failed objects are only counted.
const NOTES_MAX: usize = 1000;

#[derive(Deserialize)]
struct Definitions {
    vhosts: Section<VhostInput>,
    policies: Section<PolicyInput>,
    parameters: Section<Parameter>,
    exchanges: Section<ExchangeInput>,
    queues: Section<QueueInput>,
    bindings: Section<Link>,
    users: Section<()>,
    permissions: Section<Patterns>,
    topic_permissions: Section<()>,
    global_parameters: Section<()>,
}

type Section<T> = Option<Vec<Item<T>>>;

#[derive(Deserialize)]
struct Item<T> {
    vhost: Option<String>,
    #[serde(alias = "user", alias = "destination")]
    name: String,
    #[serde(flatten)]
    fields: T,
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

#[derive(Deserialize)]
struct Parameter {
    component: String,
    value: ParameterValue,
}

/// Only operator policies are kept. Other values may hold passwords.
#[derive(Deserialize)]
#[serde(from = "Json")]
struct ParameterValue(Option<PolicyInput>);

impl From<Json> for ParameterValue {
    /// RabbitMQ may export a parameter's objects as lists of pairs.
    fn from(value: Json) -> Self {
        let as_object = |json: Json| Vec::<(String, Json)>::deserialize(&json).map_or(json, Json::from_iter);
        let mut value = as_object(value);
        if let Some(definition) = value.get_mut("definition") {
            *definition = as_object(definition.take());
        }
        Self(serde_json::from_value(value).ok())
    }
}

#[derive(Default, Serialize)]
struct Note {
    kind: &'static str,
    vhost: Option<String>,
    name: String,
    reason: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    commands: Vec<String>,
}

impl<T> Item<T> {
    fn note(&self, kind: &'static str, reason: &str) -> Note {
        Note {
            kind,
            vhost: self.vhost.clone(),
            name: self.name.clone(),
            reason: reason.to_owned(),
            commands: Vec::new(),
        }
    }
}

#[derive(Default, Serialize)]
struct Report {
    changed: usize,
    unchanged: usize,
    skipped_count: usize,
    failed_count: usize,
    skipped: Vec<Note>,
    failed: Vec<Note>,
}

impl Report {
    fn skip(&mut self, note: Note) {
        self.skipped_count += 1;
        self.skipped.extend((self.skipped_count <= NOTES_MAX).then_some(note));
    }

    fn record(&mut self, note: Note, outcome: Result<bool>) -> Result<()> {
        match outcome {
            Ok(true) => self.changed += 1,
            Ok(false) => self.unchanged += 1,
            Err(error) if error.status.is_server_error() => return Err(error),
            // As in RabbitMQ, an existing object stays as it is and does not fail the import.
            Err(Error { reason, .. }) if reason.starts_with("inequivalent arg") => {
                self.skip(Note { reason, ..note })
            }
            Err(Error { reason, .. }) => {
                self.failed_count += 1;
                self.failed.extend((self.failed_count <= NOTES_MAX).then_some(Note { reason, ..note }));
            }
        }
        Ok(())
    }
}

struct Import<'a> {
    call: &'a Call<'a>,
    /// The virtual host of the path, which replaces those in the file.
    target: Option<Name>,
    report: Report,
}

impl Import<'_> {
    fn apply<T>(
        &mut self,
        kind: &'static str,
        items: Vec<Item<T>>,
        to_change: fn(T, Name, &str) -> Result<Change>,
    ) -> Result<()> {
        let no_vhost = || Error::bad_request("it has no vhost; name the virtual host to import into");
        let mut items = items.into_iter();
        while items.len() > 0 {
            let mut batch = Vec::new();
            for item in items.by_ref().take(CHANGES_AT_ONCE) {
                let note = item.note(kind, "");
                let vhost = self.target.as_deref().or(item.vhost.as_deref()).ok_or_else(no_vhost);
                match vhost.and_then(|vhost| {
                    to_change(item.fields, short("the virtual host name", vhost)?, &item.name)
                }) {
                    Ok(change) => batch.push((note, change)),
                    Err(error) => self.report.record(note, Err(error))?,
                }
            }
            let (notes, changes): (Vec<_>, _) = batch.into_iter().unzip();
            for (note, outcome) in notes.into_iter().zip(self.call.session.change(changes)?) {
                self.report.record(note, outcome)?;
            }
        }
        Ok(())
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

    /// Remove the policy keys for mirroring and federation, which would make the whole policy invalid.
    fn trim(&mut self, mut item: Item<PolicyInput>) -> Option<Item<PolicyInput>> {
        let keys = item.fields.definition.0.iter().map(|(key, _)| key.to_owned());
        let removed: Vec<_> =
            keys.filter(|key| key.starts_with("ha-") || key.starts_with("federation-")).collect();
        for key in &removed {
            item.fields.definition.0.remove(key);
            let cause = if key.starts_with("ha-") {
                "queues are always replicated"
            } else {
                "federation is not supported"
            };
            self.report.skip(item.note("policy key", &format!("{key} is left out: {cause}")));
        }
        (removed.is_empty() || !item.fields.definition.0.is_empty()).then_some(item)
    }

    fn policies(&mut self, policies: Section<PolicyInput>, parameters: Section<Parameter>) -> Result<()> {
        let policies = policies.into_iter().flatten().filter_map(|item| self.trim(item)).collect();
        self.apply("policy", policies, |policy, vhost, name| {
            policy.into_change(vhost, PolicyKind::User, name)
        })?;
        let mut operator_policies = Vec::new();
        for mut item in parameters.into_iter().flatten() {
            match (&*item.fields.component, item.fields.value.0.take()) {
                (OPERATOR_POLICY, Some(fields)) => {
                    operator_policies.extend(self.trim(Item { vhost: item.vhost, name: item.name, fields }))
                }
                (OPERATOR_POLICY, None) => self.report.record(
                    item.note("parameter", ""),
                    Err(Error::bad_request("its value is not a policy")),
                )?,
                (component, _) => {
                    self.report.skip(item.note("parameter", &format!("{component} is not supported")))
                }
            }
        }
        self.apply("operator policy", operator_policies, |policy, vhost, name| {
            policy.into_change(vhost, PolicyKind::Operator, name)
        })
    }

    fn permission(&mut self, item: &Item<Patterns>, rules: &AccessRules) {
        let vhost = self.target.as_deref().or(item.vhost.as_deref());
        if rules.authorizer.is_none() && item.fields.allow_everything() {
            if vhost.is_some_and(|vhost| rules.acls.contains(&revocation(&item.name, vhost))) {
                self.report
                    .skip(item.note("permission", "it was revoked; grant it with PUT /api/permissions"));
            } else {
                self.report.unchanged += 1;
            }
            return;
        }
        self.report.skip(match vhost.and_then(|vhost| acl_commands(&item.name, vhost, &item.fields)) {
            Some(commands) => Note { commands, ..item.note("permission", "grant it with these commands") },
            None => item.note(
                "permission",
                "ACLs match names and prefixes, which cannot express its patterns; see `millrace acl`",
            ),
        });
    }

    fn run(&mut self, file: Definitions) -> Result<()> {
        let has_target = self.target.is_some();
        let mut vhosts =
            self.sift("vhost", file.vhosts, |_| has_target.then_some("the import is into one virtual host"));
        vhosts.iter_mut().for_each(|item| item.vhost = Some(item.name.clone()));
        self.apply("vhost", vhosts, |vhost, _, name| vhost.into_change(name))?;
        self.policies(file.policies, file.parameters)?;
        let reserved = |name: &str| is_reserved(name).then_some("the name is reserved");
        let exchanges = self.sift("exchange", file.exchanges, |item| reserved(&item.name));
        self.apply("exchange", exchanges, ExchangeInput::into_change)?;
        let queues = self.sift("queue", file.queues, |item| reserved(&item.name));
        self.apply("queue", queues, QueueInput::into_change)?;
        let bindings = self.sift("binding", file.bindings, |item| match item.fields.destination_type {
            _ if item.fields.source.is_empty() => Some("bindings of the default exchange are implicit"),
            DestinationType::Queue => reserved(&item.name),
            DestinationType::Exchange => None,
        });
        self.apply("binding", bindings, |link, vhost, name| {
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
        self.sift("user", file.users, |_| {
            Some("passwords and tags are not imported; use `millrace user set`")
        });
        let rules = self.call.session.access_rules()?;
        file.permissions.iter().flatten().for_each(|item| self.permission(item, &rules));
        self.sift("topic permission", file.topic_permissions, |_| Some("ACLs do not look at routing keys"));
        self.sift("global parameter", file.global_parameters, |_| {
            Some("global parameters are not supported")
        });
        Ok(())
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
