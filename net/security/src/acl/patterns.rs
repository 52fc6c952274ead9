//! ACLs whose names are patterns of another broker. They are literal ACLs of the type `Cluster`, which earlier releases never match.
//!
//! | Name | Applies to |
//! |---|---|
//! | `regex:VHOST:PATTERN` | The queues and exchanges that RabbitMQ's regular expression matches. It can only allow, and only one user. |
//! | `mqtt-pattern:FILTER` | The MQTT topics of Mosquitto's `pattern` line, if no other ACL decides. |

use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use super::mqtt::Wanted;
use super::{Acl, AclId, Acls, Action, Permission, QueueResource, ResourceType};
use crate::{NamePattern, Principal};

const REGEX_PREFIX: &str = "regex:";

/// What precedes a topic filter in which `%u` and `%c` stand for the user name and the client id.
pub const MQTT_PATTERN_PREFIX: &str = "mqtt-pattern:";

/// The name of the ACL for a regular expression in a virtual host.
#[must_use]
pub fn regex_name(vhost: &str, pattern: &str) -> String {
    QueueResource::Queue.name(vhost, pattern).replacen("queue:", REGEX_PREFIX, 1)
}

impl Acl {
    /// Whether it has a regular expression or an MQTT pattern.
    #[must_use]
    pub fn is_pattern(&self) -> bool {
        self.resource_type == ResourceType::Cluster
            && [REGEX_PREFIX, MQTT_PATTERN_PREFIX].iter().any(|prefix| self.name.starts_with(prefix))
    }

    /// The user, the escaped virtual host and the regular expression.
    fn regex(&self) -> Option<(&str, &str, &str)> {
        let (vhost, pattern) = self.name.strip_prefix(REGEX_PREFIX)?.split_once(':')?;
        let user = self.principal.strip_prefix("User:")?;
        (self.is_pattern() && self.permission == Permission::Allow).then_some((user, vhost, pattern))
    }
}

/// The ACLs with regular expressions, by user and virtual host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Regexes(RedBlackTreeMapSync<RegexKey, (Arc<Acl>, NamePattern)>);

type RegexKey = (String, String, AclId);

impl Regexes {
    pub(super) fn insert(&mut self, id: AclId, acl: &Arc<Acl>) {
        if let Some((user, vhost, pattern)) = acl.regex() {
            self.0.insert_mut((user.into(), vhost.into(), id), (Arc::clone(acl), NamePattern::new(pattern)));
        }
    }

    pub(super) fn remove(&mut self, id: AclId, acl: &Acl) {
        if let Some((user, vhost, _)) = acl.regex() {
            self.0.remove_mut(&(user.to_owned(), vhost.to_owned(), id));
        }
    }

    /// One that allows an action on a queue or exchange.
    pub(super) fn allowing(&self, action: Action<'_>) -> Option<&Acl> {
        if action.resource_type != ResourceType::Cluster
            || QueueResource::of(action.name)? == QueueResource::Vhost
        {
            return None;
        }
        let (vhost, name) = action.name.split_once(':')?.1.split_once(':')?;
        let key = |byte: u8| (action.principal.name().to_owned(), vhost.to_owned(), [byte; 16]);
        self.0.range(key(0)..=key(u8::MAX)).find_map(|(_, (acl, pattern))| {
            (applies(acl, action) && pattern.matches(name.as_bytes())).then_some(&**acl)
        })
    }
}

fn applies(acl: &Acl, action: Action<'_>) -> bool {
    acl.covers_operation(action.operation) && acl.covers_client(action.principal, action.address)
}

/// The MQTT pattern that decides an action. One that denies takes precedence.
pub(super) fn deciding_mqtt<'a>(
    acls: &'a Acls,
    action: Action<'_>,
    client_id: Option<&str>,
) -> Option<&'a Acl> {
    let wanted = Wanted::of(action.resource_type, action.name)?;
    let user = (*action.principal != Principal::ANONYMOUS).then(|| action.principal.name());
    if [user, client_id].into_iter().flatten().any(|name| name.contains(['+', '#'])) {
        return None;
    }
    let matching = acls.under_cluster_name(MQTT_PATTERN_PREFIX).filter(|acl| {
        applies(acl, action)
            && expand(&acl.name[MQTT_PATTERN_PREFIX.len()..], user, client_id)
                .is_some_and(|filter| wanted.is_decided_by_plain(&filter, acl.permission))
    });
    matching.min_by_key(|acl| acl.permission)
}

/// Replace the variables in one pass, so that a name cannot bring in another variable. `None` if one has no value, or the result is
/// longer than any topic.
fn expand(pattern: &str, user: Option<&str>, client_id: Option<&str>) -> Option<String> {
    let mut parts = pattern.split('%');
    let mut filter = parts.next()?.to_owned();
    for part in parts {
        filter.extend(match part.split_at_checked(1) {
            Some(("u", rest)) => [user?, rest],
            Some(("c", rest)) => [client_id?, rest],
            _ => ["%", part],
        });
        if filter.len() > usize::from(u16::MAX) + pattern.len() {
            return None;
        }
    }
    Some(filter)
}
