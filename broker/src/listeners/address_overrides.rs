//! Finds the connection limit of a client address. Host names in the overrides are resolved in the background.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Clock, Effects, Monotonic, Net};

use crate::config::address_limits::{AddressLimits, Host};

/// The age at which the addresses of host names are looked up again.
const REFRESH_AFTER: Duration = Duration::from_secs(30);

/// The addresses of the host names in `max.connections.per.ip.overrides`. Lives on every shard.
#[derive(Default)]
pub(crate) struct AddressOverrides {
    /// A name whose lookup failed keeps its former addresses.
    addresses: RefCell<BTreeMap<String, Vec<IpAddr>>>,
    refreshed: Cell<Option<Monotonic>>,
    is_refreshing: Cell<bool>,
}

impl AddressOverrides {
    /// How many connections `address`, in canonical form, may have. Never waits for a lookup.
    pub(crate) fn limit(&self, limits: &AddressLimits, address: IpAddr) -> usize {
        let addresses = self.addresses.borrow();
        let matches = |host: &Host| match host {
            Host::Address(given) => *given == address,
            Host::Name(name) => addresses.get(name).is_some_and(|found| found.contains(&address)),
        };
        limits.overrides.iter().rfind(|(host, _)| matches(host)).map_or(limits.default, |(_, limit)| *limit)
    }

    /// Start to look the host names up, if one is new or their addresses are old.
    pub(crate) fn refresh<E: Effects>(self: &Rc<Self>, effects: &E, limits: &AddressLimits) {
        let names = limits.overrides.iter().filter_map(|(host, _)| match host {
            Host::Name(name) => Some(name),
            Host::Address(_) => None,
        });
        let is_old = self.refreshed.get().is_none_or(|at| effects.clock().now().since(at) >= REFRESH_AFTER);
        let is_due = names.clone().any(|name| is_old || !self.addresses.borrow().contains_key(name));
        if !is_due || self.is_refreshing.replace(true) {
            return;
        }
        let names: Vec<String> = names.cloned().collect();
        self.addresses.borrow_mut().retain(|name, _| names.contains(name));
        effects.spawn(Rc::clone(self).look_up(effects.clone(), names));
    }

    /// One name at a time, so that a long list leaves the resolver's threads to the names of brokers.
    async fn look_up<E: Effects>(self: Rc<Self>, effects: E, names: Vec<String>) {
        for name in names {
            let resolved = effects.net().resolve(&name, 0).await;
            let mut addresses = self.addresses.borrow_mut();
            match resolved {
                Ok(found) => {
                    drop(addresses.insert(name, found.iter().map(|it| it.ip().to_canonical()).collect()))
                }
                Err(error) if !addresses.contains_key(&name) => {
                    tracing::warn!(%error, "an entry of max.connections.per.ip.overrides has no effect until its name resolves");
                    addresses.insert(name, Vec::new());
                }
                Err(_) => {}
            }
        }
        self.refreshed.set(Some(effects.clock().now()));
        self.is_refreshing.set(false);
    }
}
