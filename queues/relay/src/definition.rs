//! The definition of a relay, which is stored as the JSON that the operator gave.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::endpoint::without_password;
use crate::fields::Fields;
use crate::{Endpoint, Remote, Result, bridge, shovel};

const PAUSED: &str = "paused";
const RECONNECT_PAUSE_MAX_S: u16 = 5;

/// The two kinds of relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Kind {
    /// Moves AMQP messages from a queue to a queue or an exchange.
    Shovel,
    /// Copies MQTT messages between this cluster and another broker.
    Bridge,
}

#[derive(Clone)]
pub(crate) enum Rules {
    Shovel(Box<shovel::Rules>),
    Bridge(Box<bridge::Rules>),
}

/// A valid definition.
#[derive(Clone)]
#[non_exhaustive]
pub struct Definition {
    /// Whether the operator has paused it.
    pub is_paused: bool,
    pub(crate) vhost: String,
    pub(crate) name: String,
    pub(crate) ends: [Vec<Endpoint>; 2],
    pub(crate) reconnect_pause_max_ms: u64,
    pub(crate) rules: Rules,
}

impl Kind {
    /// The start of the client id of a bridge's session in this cluster. Other clients must not use it.
    pub const BRIDGE_SESSION_PREFIX: &str = "$millrace/bridge/";

    /// The component of the runtime parameters that define relays of this kind.
    #[must_use]
    pub const fn component(self) -> &'static str {
        match self {
            Self::Shovel => "shovel",
            Self::Bridge => "mqtt-bridge",
        }
    }

    /// The reverse of [`Self::component`].
    #[must_use]
    pub fn of(component: &str) -> Option<Self> {
        [Self::Shovel, Self::Bridge].into_iter().find(|kind| kind.component() == component)
    }

    /// A stored definition without its passwords and private keys.
    #[must_use]
    pub fn without_secrets(self, mut value: Json) -> Json {
        for [uri_key, tls_key] in self.address_fields() {
            uris(&mut value, uri_key).for_each(|uri| *uri = without_password(uri));
            value.get_mut(tls_key).and_then(Json::as_object_mut).map(|tls| tls.remove("key"));
        }
        value
    }

    /// What to store for a definition that replaces `old`. It keeps the secrets of unchanged addresses, since no route returns them,
    /// and stays paused unless it says otherwise. An imported one is paused unless it is unchanged.
    #[must_use]
    pub fn replacing(self, mut value: Json, old: Option<Json>, is_import: bool) -> Json {
        let mut old = old.unwrap_or_default();
        for [uri_key, tls_key] in self.address_fields() {
            for uri in uris(&mut value, uri_key) {
                if let Some(known) = uris(&mut old, uri_key).find(|it| without_password(it) == *uri) {
                    uri.clone_from(known);
                }
            }
            for field in ["ca", "certificate"] {
                if let Some(Json::String(pem)) = value.get_mut(tls_key).and_then(|tls| tls.get_mut(field)) {
                    *pem = without_keys(pem);
                }
            }
            let is_same = value[uri_key] == old[uri_key]
                && value[tls_key]["certificate"] == old[tls_key]["certificate"];
            if let (true, Some(key), Some(Json::Object(tls))) =
                (is_same, old[tls_key].get("key"), value.get_mut(tls_key))
            {
                tls.entry("key").or_insert_with(|| key.clone());
            }
        }
        if self == Self::Bridge {
            bridge::note_removed_filters(&mut value, &old);
        }
        let [asked, before] = [&mut value, &mut old].map(|it| it.as_object_mut()?.remove(PAUSED));
        let paused = match is_import {
            true if value == old => before,
            true => Some(true.into()),
            false => asked.or(before),
        };
        if let (Some(fields), Some(paused)) = (value.as_object_mut(), paused.filter(|it| *it != false)) {
            fields.insert(PAUSED.to_owned(), paused);
        }
        value
    }

    /// The fields with the URIs and the certificates of each end that has them.
    pub(crate) const fn address_fields(self) -> &'static [[&'static str; 2]] {
        match self {
            Self::Shovel => &[["src-uri", "src-tls"], ["dest-uri", "dest-tls"]],
            Self::Bridge => &[["remote", "tls"]],
        }
    }
}

impl Definition {
    /// Validate the JSON of a relay in a virtual host.
    ///
    /// # Errors
    /// A field is missing, unknown or invalid, or the relay would feed itself.
    pub fn parse(kind: Kind, vhost: &str, name: &str, value: &Json) -> Result<Self> {
        if name.contains(char::is_control) {
            return Err("the name has a control character".to_owned());
        }
        let (mut fields, addresses) = (Fields::of(value)?, kind.address_fields());
        let first = fields.endpoints(kind, addresses[0])?;
        let (ends, rules) = match kind {
            Kind::Shovel => {
                let ends = [first, fields.endpoints(kind, addresses[1])?];
                let rules = shovel::Rules::read(&mut fields, ends[0][0].is_same_place(&ends[1][0]))?;
                (ends, Rules::Shovel(Box::new(rules)))
            }
            Kind::Bridge if vhost != "/" => {
                return Err("MQTT bridges belong to the virtual host /".to_owned());
            }
            Kind::Bridge if first.iter().any(|it| it.remote.is_none()) => {
                return Err("remote has no host".to_owned());
            }
            Kind::Bridge => {
                let local = Endpoint::parse(kind, "mqtt://", &[].into())?;
                ([vec![local], first], Rules::Bridge(Box::new(bridge::Rules::read(&mut fields)?)))
            }
        };
        let pause_s = fields.parsed::<u16>("reconnect-delay", "a number of seconds")?.filter(|it| *it > 0);
        let reconnect_pause_max_ms = 1000 * u64::from(pause_s.unwrap_or(RECONNECT_PAUSE_MAX_S));
        let is_paused = fields.flag(PAUSED)?;
        fields.finish()?;
        Ok(Self {
            is_paused,
            vhost: vhost.to_owned(),
            name: name.to_owned(),
            ends,
            reconnect_pause_max_ms,
            rules,
        })
    }

    /// The other brokers that it may connect to.
    pub fn remotes(&self) -> impl Iterator<Item = &Remote> {
        self.ends.iter().flatten().filter_map(|it| it.remote.as_ref())
    }

    /// Where its messages come from and go to, as the fields of its entry in a status list.
    #[must_use]
    pub fn describe(&self) -> Json {
        let ends = self.ends.each_ref().map(|endpoints| &endpoints[0]);
        match &self.rules {
            Rules::Shovel(rules) => rules.describe(ends),
            Rules::Bridge(rules) => rules.describe(ends[1]),
        }
    }
}

fn uris<'a>(value: &'a mut Json, key: &str) -> impl Iterator<Item = &'a mut String> + use<'a> {
    let items: &mut [Json] = match value.get_mut(key) {
        Some(Json::Array(items)) => items,
        Some(one) => std::slice::from_mut(one),
        None => &mut [],
    };
    items.iter_mut().filter_map(|item| if let Json::String(uri) = item { Some(uri) } else { None })
}

/// Certificates are displayed, and their file may also have the private key.
fn without_keys(pem: &str) -> String {
    const BEGIN: &str = "-----BEGIN ";
    let blocks = pem.split(BEGIN).filter(|block| !block.contains("PRIVATE KEY"));
    let kept = Vec::from_iter(blocks).join(BEGIN);
    // An empty `ca` would select the system's certificates.
    if kept.trim().is_empty() && !pem.is_empty() { "no certificate".to_owned() } else { kept }
}
