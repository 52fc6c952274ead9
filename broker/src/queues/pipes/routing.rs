//! Moves packets between the shards of a broker, and hands requests to stores and services.

use std::rc::{Rc, Weak};

use model::{PartitionId, Uuid};
use queue_types::{FromStore, Sender, StoreId};
use runtime::Effects;

use super::calls;
use super::hub::{Accepted, Hub, Mail, Origin, Outbox, Path};
use super::live::Receipt;
use super::packet::{Addressee, LinkName, Packet, Request, Response};
use crate::mutant::probe::probe;
use crate::queues::{gateway, store};
use crate::shard::services::ShardServices;

/// The shard's hub. Its tasks start at its first use.
pub(super) fn hub<E: Effects>(shard: &Rc<ShardServices<E>>) -> Rc<Hub> {
    shard.extension(|| {
        let hub = Hub::new(shard.identity.node_id, shard.index, shard.placement.shards());
        for (target, outbox) in hub.mail.iter().enumerate() {
            shard.effects.spawn(carry(Rc::downgrade(shard), target, Rc::clone(outbox)));
        }
        hub
    })
}

/// Send a store's events on the sender's newest link. Without a link they are dropped, and the sender will resume.
pub(crate) fn emit<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    store: StoreId,
    to: Sender,
    events: Vec<FromStore>,
) {
    let hub = hub(shard);
    if let Some(link) = hub.accepted.borrow().get(&(store, to)) {
        hub.respond(link.origin, link.id, Response::Events(events));
    }
}

/// End all links to a store of this shard, so that its senders connect again.
pub(crate) fn store_stopped<E: Effects>(shard: &Rc<ShardServices<E>>, store: StoreId) {
    let hub = hub(shard);
    for (_, link) in hub.accepted.borrow_mut().extract_if(.., |(of, _), _| *of == store) {
        hub.respond(link.origin, link.id, Response::Broken);
    }
}

/// Send a request of this shard.
pub(super) fn send<E: Effects>(shard: &Rc<ShardServices<E>>, path: Path, to: Addressee, request: Request) {
    let hub = hub(shard);
    match path {
        Path::Local => hub.forward(hub.here, find_shard(shard, to), request),
        Path::Peer(connection) => hub.transmit(connection, Packet::Request(to, request)),
    }
}

pub(super) fn find_shard<E: Effects>(shard: &ShardServices<E>, addressee: Addressee) -> Option<usize> {
    match addressee {
        Addressee::Shard(index) => Some(index),
        Addressee::Partition(topic, index) => {
            let (topic, partition) = (Uuid(topic), PartitionId(index));
            shard.image().topic_by_id(topic)?.has_partition(partition).then(|| shard.owner(topic, partition))
        }
        Addressee::Store(store) => store::owner(shard, store),
    }
}

/// Carry each batch of mail to `target` in one mesh message. Mail for the own shard does not enter the mesh.
async fn carry<E: Effects>(shard: Weak<ShardServices<E>>, target: usize, outbox: Rc<Outbox<Mail>>) {
    loop {
        let batch = outbox.take().await;
        let Some(shard) = shard.upgrade() else { return };
        shard.tell(target, move |there| receive(there, batch)).await;
    }
}

fn receive<E: Effects>(shard: &Rc<ShardServices<E>>, batch: Vec<Mail>) {
    let hub = hub(shard);
    for mail in batch {
        match mail {
            Mail::Request(origin, request) => serve(shard, &hub, origin, request),
            Mail::Response(Path::Local, id, response) => hub.deliver(Path::Local, id, response),
            Mail::Response(Path::Peer(connection), id, response) => {
                hub.transmit(connection, Packet::Response(id, response));
            }
            Mail::Hangup(origin) => hub.hang_up(origin),
        }
    }
}

fn serve<E: Effects>(shard: &Rc<ShardServices<E>>, hub: &Rc<Hub>, origin: Origin, request: Request) {
    let current = |link: LinkName| hub.accepted.borrow().get(&(link.store, link.from)).copied();
    let is_current = |link: LinkName| current(link).is_some_and(|it| (it.origin, it.id) == (origin, link.id));
    match request {
        // A late `Connect` of an abandoned attempt is harmless: no frames follow it, and the sender that it replaces connects again.
        Request::Connect { link, epoch }
            if current(link).is_none_or(|it| it.epoch <= epoch)
                && store::is_serving(shard, link.store)
                && probe().is_none_or(|it| it.allows_link((hub.here.node, link.store), link.from)) =>
        {
            let accepted = Accepted { origin, id: link.id, epoch };
            if let Some(replaced) = hub.accepted.borrow_mut().insert((link.store, link.from), accepted) {
                hub.respond(replaced.origin, replaced.id, Response::Broken);
            }
            hub.respond(origin, link.id, Response::Connected { shard: shard.index });
        }
        Request::Frames { link, frames }
            if is_current(link)
                && probe()
                    .is_none_or(|it| it.allows_frames((hub.here.node, link.store), link.from, &frames)) =>
        {
            store::receive(shard, link.store, link.from, frames);
        }
        Request::Connect { link, .. } | Request::Frames { link, .. } => {
            hub.respond(origin, link.id, Response::Broken);
        }
        Request::Disconnect { link } => {
            if is_current(link) {
                hub.accepted.borrow_mut().remove(&(link.store, link.from));
            }
        }
        Request::Call { id, service, body } => calls::serve(shard, origin, id, service, body),
        Request::Live { id, batch } => {
            gateway::receive_live(shard, batch, Receipt { hub: Rc::clone(hub), origin, id })
        }
        Request::Reply { to, message } => gateway::receive_reply(shard, to, message),
    }
}
