//! Runtime parameters: named JSON values in a virtual host, such as shovels and limits. Their components interpret them.
//!
//! [`Record`] and [`Change`] cannot gain a variant. So a parameter is stored as an operator policy with a reserved name, as the makers of a route are.

use std::fmt;
use std::sync::Arc;

use queue_types::Table;

use crate::checks::{check_name, check_size};
use crate::decide::{Draft, Step};
use crate::limit::Limits;
use crate::{
    Change, Error, ErrorKind, Key, Name, PolicyKind, PolicySpec, Record, RoutingTable, Vhost, VhostLimit,
};

/// The `apply_to` of a record that holds a parameter. No policy can have it.
const SCOPE: &str = "parameter";
/// The stored name is this prefix, the component, a zero byte and the parameter's name.
const NAME_PREFIX: &str = "\0\0";
/// The most parameters in one virtual host.
const PARAMETERS_MAX: usize = 4096;
/// The memory of an entry, without its texts.
const PARAMETER_BYTES: usize = 256;

/// A runtime parameter.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Parameter {
    /// What kind of thing it describes.
    pub component: Name,
    /// Its name within the component.
    pub name: Name,
    /// JSON. It may contain secrets.
    pub value: String,
}

impl fmt::Debug for Parameter {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {:?}", self.component, self.name)
    }
}

impl Parameter {
    pub(crate) fn record(&self, vhost: &Name) -> Record {
        let (name, spec) = (stored_name(&self.component, &self.name), stored_value(self.value.clone()));
        Record::Policy { vhost: vhost.clone(), kind: PolicyKind::Operator, name, spec }
    }

    pub(crate) fn bytes(&self) -> usize {
        PARAMETER_BYTES + 2 * self.name.len() + self.value.len()
    }
}

impl Change {
    /// Create or replace a parameter. The caller has validated the value.
    #[must_use]
    pub fn put_parameter(vhost: Name, component: &str, name: &str, value: String) -> Self {
        let (name, spec) = (stored_name(component, name), stored_value(value));
        Self::PutPolicy { vhost, kind: PolicyKind::Operator, name, spec }
    }

    /// Delete a parameter.
    #[must_use]
    pub fn delete_parameter(vhost: Name, component: &str, name: &str) -> Self {
        Self::DeletePolicy { vhost, kind: PolicyKind::Operator, name: stored_name(component, name) }
    }

    /// If it changes a parameter: its virtual host, component and name, and the new value unless it is deleted.
    #[must_use]
    pub fn parameter(&self) -> Option<(&Name, &str, &str, Option<&str>)> {
        let (vhost, kind, name, value) = match self {
            Self::PutPolicy { vhost, kind, name, spec } if spec.apply_to == SCOPE => {
                (vhost, kind, name, Some(&*spec.pattern))
            }
            Self::DeletePolicy { vhost, kind, name } => (vhost, kind, name, None),
            _ => return None,
        };
        split(*kind, name).map(|(component, name)| (vhost, component, name, value))
    }
}

impl Record {
    /// The component and the name of the parameter that it stores, if it stores one.
    #[must_use]
    pub fn parameter(&self) -> Option<(&str, &str)> {
        if let Self::Policy { kind, name, .. } = self { split(*kind, name) } else { None }
    }
}

impl Vhost {
    /// The parameter with this name.
    #[must_use]
    pub fn parameter(&self, component: &str, name: &str) -> Option<&Arc<Parameter>> {
        if self.parameters.is_empty() { None } else { self.parameters.get(&stored_name(component, name)) }
    }

    /// All parameters, by component and name.
    pub fn parameters(&self) -> impl Iterator<Item = &Arc<Parameter>> {
        self.parameters.values()
    }
}

impl RoutingTable {
    /// Apply a record if it is about a parameter, and return whether it is.
    pub(crate) fn apply_parameter(&mut self, record: &Record) -> bool {
        let (vhost, kind, stored, value) = match record {
            Record::Policy { vhost, kind, name, spec } if spec.apply_to == SCOPE => {
                (vhost, kind, name, Some(&spec.pattern))
            }
            Record::Remove(Key::Policy(vhost, kind, name)) => (vhost, kind, name, None),
            _ => return false,
        };
        let Some((component, name)) = split(*kind, stored) else { return false };
        if let Some(old) = self.vhost(vhost).and_then(|host| host.parameters.get(stored)) {
            self.bytes -= old.bytes();
            self.vhost_mut(vhost).parameters.remove_mut(stored);
        }
        if let Some(value) = value {
            let parameter =
                Parameter { component: component.into(), name: name.into(), value: value.clone() };
            self.bytes += parameter.bytes();
            self.vhost_mut(vhost).parameters.insert_mut(stored.clone(), Arc::new(parameter));
        }
        if (component, name) == (VhostLimit::COMPONENT, VhostLimit::PARAMETER) && self.vhost(vhost).is_some()
        {
            self.vhost_mut(vhost).limits = value.map(|it| Limits::parse(it)).unwrap_or_default();
        }
        true
    }
}

impl Draft<'_> {
    /// Give a parameter a value, or delete it.
    pub(crate) fn set_parameter(
        &mut self,
        host: &Vhost,
        component: &str,
        name: &str,
        value: Option<&str>,
    ) -> Step {
        let current = host.parameter(component, name).map(|it| &*it.value);
        if current == value {
            return Ok(());
        }
        let (vhost, kind, stored) = (host.name.clone(), PolicyKind::Operator, stored_name(component, name));
        let Some(value) = value else {
            return self.push([Record::Remove(Key::Policy(vhost, kind, stored))], None);
        };
        check_name(component, name)?;
        check_size(component, &value)?;
        if current.is_none() && host.parameters.size() >= PARAMETERS_MAX {
            let text = format!("vhost '{vhost}' has reached the limit of {PARAMETERS_MAX} parameters");
            return Err(Error::new(ErrorKind::ResourceError, text).into());
        }
        self.push([Record::Policy { vhost, kind, name: stored, spec: stored_value(value.to_owned()) }], None)
    }
}

fn stored_name(component: &str, name: &str) -> Name {
    format!("{NAME_PREFIX}{component}\0{name}").into()
}

fn stored_value(value: String) -> PolicySpec {
    PolicySpec { pattern: value, apply_to: SCOPE.to_owned(), priority: 0, definition: Table::new() }
}

fn split(kind: PolicyKind, stored: &str) -> Option<(&str, &str)> {
    stored.strip_prefix(NAME_PREFIX).filter(|_| kind == PolicyKind::Operator)?.split_once('\0')
}
