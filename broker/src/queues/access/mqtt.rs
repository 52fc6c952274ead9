//! A user's permissions on MQTT topics.

use runtime::Effects;
use security::acl::{MQTT_PREFIX, Operation, ResourceType};

use super::{Denied, User};
use crate::shard::services::ShardServices;

/// Longer topics are truncated in the text for the client.
const QUOTED_BYTES_MAX: usize = 256;

impl User {
    pub(crate) fn check_mqtt_publish<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        topic: &str,
    ) -> Result<(), Denied> {
        self.check_mqtt(shard, Operation::Write, topic, "publishing to")
    }

    /// `filter` includes any `$share/GROUP/`. A member takes messages from its group, so it needs the same ACL as a Kafka consumer.
    pub(crate) fn check_mqtt_subscribe<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        filter: &str,
        group: Option<&str>,
    ) -> Result<(), Denied> {
        let is_mosquitto = shard.config().has_mosquitto_acl_mode();
        // Deliveries are checked in any case, but a group would lose the messages that a member may not read.
        if !is_mosquitto || group.is_some() {
            self.check_mqtt(shard, Operation::Read, filter, "subscribing to")?;
        }
        match group.filter(|_| !is_mosquitto).map(|name| (ResourceType::Group, name)) {
            Some(group) if !self.allows(&shard.current.guard, Operation::Read, group) => {
                Err(self.deny(shard, Operation::Read, group, "read access to the subscription's group"))
            }
            _ => Ok(()),
        }
    }

    /// Whether a message may be delivered. A denial is not recorded, because the client has not asked for this topic.
    #[inline]
    pub(crate) fn may_read_mqtt<E: Effects>(&self, shard: &ShardServices<E>, topic: &[u8]) -> bool {
        self.is_unrestricted
            || str::from_utf8(topic).is_ok_and(|it| self.allows_mqtt(shard, Operation::Read, it))
    }

    fn check_mqtt<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        operation: Operation,
        topic: &str,
        action: &str,
    ) -> Result<(), Denied> {
        if self.is_unrestricted || self.allows_mqtt(shard, operation, topic) {
            return Ok(());
        }
        let what = format!("{action} '{}'", &topic[..topic.floor_char_boundary(QUOTED_BYTES_MAX)]);
        Err(self.deny(shard, operation, (ResourceType::Cluster, &self.caches().acl_name.take()), &what))
    }

    fn allows_mqtt<E: Effects>(&self, shard: &ShardServices<E>, operation: Operation, topic: &str) -> bool {
        let mut name = self.caches().acl_name.borrow_mut();
        name.clear();
        name.extend([MQTT_PREFIX, topic]);
        self.allows(&shard.current.guard, operation, (ResourceType::Cluster, &name))
    }
}
