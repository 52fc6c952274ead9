//! Topic permissions, which restrict a user's routing keys at a topic exchange.

use ::topology::RoutingTable;
use queue_types::{TableView, ValueView};
use runtime::Effects;
use security::TopicPermission;

use super::{Denied, Right, User};
use crate::shard::services::ShardServices;

/// These bound the matching for one message. Further or longer keys are denied.
const KEYS_MAX: usize = 64;
const KEY_BYTES_MAX: usize = 255;

impl User {
    /// Check the keys of a message with [`Right::Write`], or that of a binding with [`Right::Read`].
    #[inline]
    pub(crate) fn check_routing_key<'a, E: Effects>(
        &self,
        (shard, table): (&ShardServices<E>, &RoutingTable),
        right: Right,
        (vhost, exchange): (&str, &[u8]),
        (key, headers): (&'a [u8], Option<TableView<'a>>),
    ) -> Result<(), Denied> {
        let users = shard.current.guard.users.borrow();
        let applies = |it: &&TopicPermission| it.exchange.as_bytes() == exchange && it.vhost == vhost;
        let found = users.account(self.name()).and_then(|account| account.topic_permissions().find(applies));
        let Some(TopicPermission { exchange, write, read, .. }) = found else { return Ok(()) };
        let is_other_type =
            table.vhost(vhost).and_then(|it| it.exchange(exchange)).is_some_and(|it| it.spec.kind != "topic");
        let pattern = if right == Right::Write { write } else { read };
        if is_other_type {
            return Ok(());
        }
        let copies = ["CC", "BCC"].into_iter().filter_map(|name| headers?.get(name)?.as_array()).flatten();
        let mut keys = [key].into_iter().chain(copies.filter_map(ValueView::as_bytes)).zip(1..);
        let denied =
            keys.find(|&(key, count)| count > KEYS_MAX || key.len() > KEY_BYTES_MAX || !pattern.matches(key));
        let Some((key, _)) = denied else { return Ok(()) };
        let key = String::from_utf8_lossy(&key[..key.len().min(KEY_BYTES_MAX)]);
        let what =
            format!("{} access to topic '{key}' in exchange '{exchange}' in vhost '{vhost}'", right.name());
        shard.current.guard.note_key_denial(shard.effects.clock(), self.client(), &self.listener, &what);
        Err(Denied(format!("{what} refused for user '{}'", self.name())))
    }
}
