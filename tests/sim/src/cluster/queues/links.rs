//! Faults on the link between a gateway and a shared store. Each waits for a certain command or event.
//!
//! Replication and heartbeats use other connections and go on, so the gateway is not fenced. It resumes its pipe after the fault,
//! and its unanswered commands reach the store late.

use std::collections::{BTreeMap, BTreeSet};

use model::NodeId;
use queue_engine::Output;
use queue_types::mqtt::MqttCommand;
use queue_types::{
    Command, FeedCommand, FromStore, Sender, ShareCommand, ShareOp, StoreId, ToStore, TopicCommand,
};

type Leader = (NodeId, StoreId);

/// The command or event that starts a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trigger {
    AnyCommand,
    AnyEvent,
    Publish,
    /// A PUBLISH at `QoS` 2.
    Receive,
    /// A subscriber's PUBREC.
    Advance,
    Feed,
    ShareOpen,
    ShareSettle,
    ShareEvent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkFault {
    /// The trigger is lost, and the gateway cannot connect again for this long.
    Cut { for_ms: u64 },
    /// The store applies the command, and then fails to append its batch.
    FailAppend,
}

#[derive(Default)]
pub(super) struct Links {
    pub(super) armed: Vec<(Trigger, LinkFault)>,
    /// The broker of the gateway that the last fault has hit.
    pub(super) last_hit: Option<NodeId>,
    pub(super) failing_appends: BTreeSet<Leader>,
    /// The links that carry nothing any more, and the time in milliseconds from which they can be replaced.
    broken: BTreeMap<(Leader, Sender), u64>,
}

impl Trigger {
    fn is_command(self, command: &Command) -> bool {
        match (self, command) {
            (Self::AnyCommand, _)
            | (Self::Publish, Command::Publish { .. })
            | (Self::Receive, Command::Mqtt(MqttCommand::Receive { .. }))
            | (Self::Advance, Command::Mqtt(MqttCommand::Advance { .. })) => true,
            (_, Command::Topic(command)) => match (self, &**command) {
                (Self::Feed, TopicCommand::Feed(_, FeedCommand::Append(batch))) => !batch.records.is_empty(),
                (Self::ShareOpen, TopicCommand::Share(_, ShareCommand::Open(_))) => true,
                (Self::ShareSettle, TopicCommand::Share(_, ShareCommand::Step(_, ops))) => {
                    ops.iter().any(|op| matches!(op, ShareOp::Settle { .. }))
                }
                _ => false,
            },
            _ => false,
        }
    }

    fn is_in_frame(self, frame: &ToStore) -> bool {
        matches!(frame, ToStore::Commands { commands, .. } if commands.iter().any(|it| self.is_command(it)))
    }

    const fn is_event(self, event: &FromStore) -> bool {
        matches!((self, event), (Self::AnyEvent, _) | (Self::ShareEvent, FromStore::Share(_)))
    }
}

impl Links {
    pub(super) fn allows_link(&mut self, link: (Leader, Sender), now_ms: u64) -> bool {
        self.broken.retain(|broken, until_ms| *broken != link || now_ms < *until_ms);
        !self.broken.contains_key(&link)
    }

    pub(super) fn allows_frames(&mut self, link: (Leader, Sender), frames: &[ToStore], now_ms: u64) -> bool {
        self.carries(link, now_ms, |trigger| frames.iter().any(|it| trigger.is_in_frame(it)))
    }

    /// Remove the events of broken links. A gateway notices the loss when it sends its next frame.
    pub(super) fn drop_events(&mut self, at: Leader, out: &mut Output, now_ms: u64) {
        out.events.retain(|(to, events)| {
            self.carries((at, *to), now_ms, |trigger| events.iter().any(|it| trigger.is_event(it)))
        });
    }

    /// Start no further fault, and let all gateways connect again.
    pub(super) fn heal(&mut self) {
        self.armed.clear();
        self.failing_appends.clear();
        self.broken.values_mut().for_each(|until_ms| *until_ms = 0);
    }

    fn carries(&mut self, link: (Leader, Sender), now_ms: u64, has: impl Fn(Trigger) -> bool) -> bool {
        if let ((_, StoreId::Shared(_)), Sender::Gateway(gateway)) = link
            && let Some(index) = self.armed.iter().position(|(trigger, _)| has(*trigger))
        {
            self.last_hit = Some(NodeId(gateway.node));
            match self.armed.remove(index).1 {
                LinkFault::Cut { for_ms } => _ = self.broken.insert(link, now_ms + for_ms),
                LinkFault::FailAppend => _ = self.failing_appends.insert(link.0),
            }
        }
        !self.broken.contains_key(&link)
    }
}
