//! Imports runtime parameters and global parameters. One that cannot be stored is skipped, and does not fail the import.

use serde::Deserialize;
use serde_json::Value as Json;
use topology::{Change, RoutingTable, VhostLimit};

use super::UnknownFields;
use super::import::{CHANGES_AT_ONCE, Import, Item};
use super::report::Note;
use crate::Result;
use crate::call::Call;
use crate::components::Component;
use crate::input::pairs_as_object;
use crate::resources::global_parameters::GlobalParameters;
use crate::resources::policies::PolicyInput;

/// A value as text, which takes far less memory than its tree. It may hold passwords.
#[derive(Default, Deserialize)]
#[serde(from = "Json")]
pub(crate) struct Encoded(String);

impl From<Json> for Encoded {
    fn from(value: Json) -> Self {
        Self(value.to_string())
    }
}

impl Encoded {
    fn decode(&self) -> Json {
        self.0.parse().unwrap_or_default()
    }

    fn is_empty(&self) -> bool {
        matches!(&*self.0, "[]" | "{}")
    }
}

#[derive(Deserialize)]
pub(super) struct Parameter {
    pub(super) component: String,
    value: Encoded,
}

impl Parameter {
    /// The parameter that means the same as the field `limits` of a virtual host.
    pub(super) fn of_limits(vhost: Option<String>, limits: Option<Encoded>) -> Option<Item<Self>> {
        let fields =
            Self { component: VhostLimit::COMPONENT.to_owned(), value: limits.filter(|it| !it.is_empty())? };
        Some(Item {
            vhost,
            name: VhostLimit::PARAMETER.to_owned(),
            fields,
            unknown: UnknownFields::default(),
        })
    }

    pub(super) fn to_policy(&self) -> Option<PolicyInput> {
        let mut value = pairs_as_object(self.value.decode());
        if let Some(definition) = value.get_mut("definition") {
            *definition = pairs_as_object(definition.take());
        }
        serde_json::from_value(value).ok()
    }
}

#[derive(Deserialize)]
pub(super) struct GlobalParameter {
    #[serde(default)]
    value: Encoded,
}

impl<C> Import<C> {
    /// Report the invalid parameters, and return the changes for the others.
    pub(super) fn check_parameters(
        &mut self,
        routing: &RoutingTable,
        items: &[Item<Parameter>],
    ) -> Vec<(Note, Change)> {
        let mut ready = Vec::new();
        for item in items {
            let change = Component::named(&item.fields.component).and_then(|component| {
                let vhost = self.vhost_of(item.vhost.as_deref())?;
                let (current, value) = (routing.vhost(&vhost), pairs_as_object(item.fields.value.decode()));
                component.change((vhost, current), &item.name, value, true)
            });
            match change {
                Ok(change) => {
                    if change
                        .parameter()
                        .and_then(|it| it.3?.parse::<Json>().ok())
                        .is_some_and(|it| it["paused"] == true)
                    {
                        self.report.adapt(item.note(
                            "parameter",
                            &format!(
                                "it is paused; start it with `millrace {} resume`",
                                item.fields.component.replace('-', " ")
                            ),
                        ));
                    }
                    ready.push((item.note("parameter", ""), change));
                }
                Err(error) => self.report.skip(item.note("parameter", &error.reason)),
            }
        }
        ready
    }
}

impl Import<&Call<'_>> {
    pub(super) fn apply_parameters(&mut self, ready: &[(Note, Change)]) -> Result<()> {
        for batch in ready.chunks(CHANGES_AT_ONCE) {
            let (notes, changes): (Vec<_>, _) = batch.iter().cloned().unzip();
            for (note, outcome) in notes.into_iter().zip(self.call.session.import(changes)?) {
                self.report.record_optional(note, outcome)?;
            }
        }
        Ok(())
    }

    pub(super) fn apply_global_parameters(&mut self, items: &[Item<GlobalParameter>]) -> Result<()> {
        let mut stored = GlobalParameters::read(self.call)?;
        // RabbitMQ 4 exports its tags even if it has none. Storing that would raise `millrace.version` for nothing.
        for item in items.iter().filter(|it| it.name != "cluster_tags" || !it.fields.value.is_empty()) {
            let outcome = stored.set(self.call, &item.name, &item.fields.value.decode());
            self.report.record_optional(item.note("global parameter", ""), outcome)?;
        }
        Ok(())
    }
}
