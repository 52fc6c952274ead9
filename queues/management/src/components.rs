//! The kinds of runtime parameter. The routes under `/api/parameters` and the import and export of definitions all use this table.

use relay::Kind::{Bridge, Shovel};
use serde_json::Value as Json;
use topology::{Change, Name, Parameter, Vhost, VhostLimit};

use crate::input::short;
use crate::resources::relays;
use crate::{Error, Result, limits};

const COMPONENTS: &[Component] = &[
    Component {
        name: Shovel.component(),
        validate: |it| relays::validate(Shovel, it),
        display: |it| Shovel.without_secrets(it),
    },
    Component {
        name: Bridge.component(),
        validate: |it| relays::validate(Bridge, it),
        display: |it| Bridge.without_secrets(it),
    },
    Component { name: VhostLimit::COMPONENT, validate: limits::validate_parameter, display: |value| value },
];

pub(crate) const NO_FEDERATION: &str = "federation is not supported";

/// A kind of runtime parameter.
pub(crate) struct Component {
    name: &'static str,
    /// Returns the value to store, or a reason that quotes no secret.
    validate: fn(Proposal<'_>) -> std::result::Result<Json, String>,
    /// Hides the secrets in a stored value.
    display: fn(Json) -> Json,
}

/// A new value for a parameter.
pub(crate) struct Proposal<'a> {
    pub(crate) vhost: &'a str,
    /// The parameter's name.
    pub(crate) name: &'a str,
    pub(crate) value: Json,
    /// The stored value that it replaces, with its secrets.
    pub(crate) old: Option<Json>,
    /// It comes from a definitions file.
    pub(crate) is_import: bool,
}

impl Component {
    pub(crate) fn named(name: &str) -> Result<&'static Self> {
        let found = COMPONENTS.iter().find(|it| it.name == name);
        found.ok_or_else(|| Error::bad_request(format!("{name} is not supported")))
    }

    /// Validate a value, and return the change that stores it. `current` is the virtual host, if it exists already.
    pub(crate) fn change(
        &self,
        (vhost, current): (Name, Option<&Vhost>),
        name: &str,
        value: Json,
        is_import: bool,
    ) -> Result<Change> {
        short("the parameter name", name)?;
        let old = current.and_then(|it| it.parameter(self.name, name)).map(|it| stored_value(it));
        let value = (self.validate)(Proposal { vhost: &vhost, name, value, old, is_import })
            .map_err(Error::bad_request)?;
        Ok(Change::put_parameter(vhost, self.name, name, value.to_string()))
    }
}

pub(crate) fn stored_value(parameter: &Parameter) -> Json {
    serde_json::from_str(&parameter.value).unwrap_or_default()
}

/// A parameter's value without its secrets. It is null if only a later release knows the component.
pub(crate) fn display(parameter: &Parameter) -> Json {
    Component::named(&parameter.component).map_or(Json::Null, |it| (it.display)(stored_value(parameter)))
}
