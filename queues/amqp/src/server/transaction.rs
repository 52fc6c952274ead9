//! Buffers the publishes and settlements of a channel until `tx.commit`.

use std::mem::take;

use queue_types::{Message, Settlement};

use super::channel::{Channel, Pending};
use super::unacked::Held;
use super::{Host, Request, Route, Shared};
use crate::{Code, Exception, Method};

#[derive(Debug, Default)]
pub(super) struct Transaction {
    publishes: Vec<(Route, Message)>,
    /// Mandatory messages without a route.
    returns: Vec<Message>,
    /// With their delivery tags.
    pub(super) settlements: Vec<(u64, Held, Settlement)>,
    bytes: usize,
}

impl Transaction {
    pub(super) const fn messages(&self) -> usize {
        self.publishes.len() + self.returns.len()
    }

    /// Add a message that has just been routed.
    pub(super) fn publish(
        &mut self,
        shared: &mut Shared,
        message: Message,
        is_returned: bool,
    ) -> Result<(), Exception> {
        let bytes =
            message.as_bytes().len() + size_of::<(Route, Message)>() + size_of_val(&*shared.route.targets);
        let limit = shared.settings.transaction_bytes_max;
        if shared.transaction_bytes + bytes > limit {
            let text = format!("uncommitted messages on this connection exceed {limit} bytes");
            return Err(Code::PreconditionFailed.because(text));
        }
        shared.transaction_bytes += bytes;
        self.bytes += bytes;
        if is_returned {
            self.returns.push(message);
        } else {
            self.publishes.push((shared.route.clone(), message));
        }
        Ok(())
    }
}

impl Channel {
    pub(super) fn select_transactions(&mut self, shared: &mut Shared) -> Result<(), Exception> {
        if self.confirms.is_some() {
            return Err(Code::PreconditionFailed.because("cannot switch from confirm to tx mode"));
        }
        self.transaction.get_or_insert_default();
        self.reply(shared, &Method::TxSelectOk);
        Ok(())
    }

    pub(super) fn commit(&mut self, shared: &mut Shared, host: &mut dyn Host) -> Result<(), Exception> {
        let Transaction { publishes, returns, settlements, bytes } = self.take_transaction()?;
        for message in &returns {
            self.send_return(shared, message);
        }
        self.prefetched -= settlements.iter().filter(|(_, held, _)| held.is_prefetched()).count();
        let settlements =
            settlements.iter().map(|(_, held, how)| (held.source.origin, held.entry, *how)).collect();
        self.request(shared, host, Request::Commit { publishes, settlements }, Pending::Commit { bytes });
        Ok(())
    }

    pub(super) fn roll_back(&mut self, shared: &mut Shared, host: &mut dyn Host) -> Result<(), Exception> {
        let transaction = self.take_transaction()?;
        self.discard(shared, transaction);
        self.reply(shared, &Method::TxRollbackOk);
        self.yield_after(shared, host, self.unacked.len());
        Ok(())
    }

    /// Drop the publishes. The deliveries that were settled are unacknowledged again.
    pub(super) fn discard(&mut self, shared: &mut Shared, transaction: Transaction) {
        shared.transaction_bytes -= transaction.bytes;
        self.unacked.restore(transaction.settlements.into_iter().map(|(tag, held, _)| {
            shared.watch_timeout(&held);
            (tag, held)
        }));
    }

    fn take_transaction(&mut self) -> Result<Transaction, Exception> {
        let transaction = self.transaction.as_mut().map(take);
        transaction.ok_or_else(|| Code::PreconditionFailed.because("channel is not transactional"))
    }
}
