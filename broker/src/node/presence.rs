//! What a broker does to be one of several: it registers, says all the time that it is there, and copies what others lead. While it is
//! alone there is nothing of that.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::mem;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use model::{BrokerEpoch, Uuid};
use net::protocol::ErrorCode;
use replication::lane::PartitionKey;
use replication::link::{Alteration, LeaderReply, LeaderRequest, Registration};
use replication::{BrokerRole, Heartbeat, LagLimits};
use runtime::{Clock, Effects};

use crate::config::millis;
use crate::controller::Controller;
use crate::lanes::{Registered, follow};
use crate::metadata::decide::CHANGED_AT_ONCE;
use crate::metadata::{BrokerImage, all_features};
use crate::node::address::{host_of, make_known};
use crate::node::disk_watch::watch_disks;
use crate::node::shard::Shard;
use crate::node::{cordon, rollback};
use crate::replicas::ControllerRequests;
use crate::shard::services::ShardServices;

/// How often a broker says that it is there.
const HEARTBEAT: Duration = Duration::from_millis(250);

/// How long a broker that stops waits for those that take over.
const LEAVE_PATIENCE: Duration = Duration::from_secs(10);
const LEAVE_PAUSE: Duration = Duration::from_millis(50);

/// Partitions without a leader that one request tells of.
const REPORTS_MAX: usize = 2_000;

/// The pause before a broker that was refused registers again.
const PAUSE: Duration = Duration::from_millis(500);

/// Be one of several brokers as soon as there are others; run on shard 0. `bound` has the listeners' addresses, and `is_registered` says
/// whether this life of the broker is on record already.
pub(super) async fn be_present<E: Effects>(shard: Rc<Shard<E>>, bound: Vec<SocketAddr>, is_registered: bool) {
    let services = &shard.services;
    let Some(controller) = services.controller.clone() else { return };
    if !wait_for_peers(services, &controller).await {
        return;
    }
    let Some(host) = make_known(services, &controller, &bound).await else { return };
    if !is_registered {
        rollback::checked(services, &controller).await;
    }
    let rolled_back = rollback::rolled_back(&controller);
    services.call_all(move |shard| async move { shard.replicas.distrust_logs(&rolled_back).await }).await;
    services.effects.spawn(report_unled(Rc::clone(services), Rc::clone(&controller)));
    services.effects.spawn(watch_disks(Rc::clone(services), Rc::clone(&controller)));
    let own = services.image().broker(services.identity.node_id).map(|broker| broker.incarnation);
    let incarnation = own.filter(|_| is_registered).unwrap_or_else(|| random_id(&services.effects));
    let mut clean_stop = services.logs.dirs().clean_stop();
    let mut copies = false;
    while !services.stopping() && !controller.is_leaving() {
        let Some(epoch) = register(services, &controller, (&host, &bound), incarnation, clean_stop).await
        else {
            pause(services, PAUSE).await;
            continue;
        };
        services.logs.dirs().note_registered(epoch);
        // Said of the life before this one.
        clean_stop = None;
        let is_first = !mem::replace(&mut copies, true);
        if is_first {
            let address = (host.clone(), bound.clone());
            services.effects.spawn(report_cordons(
                Rc::clone(services),
                Rc::clone(&controller),
                address,
                incarnation,
            ));
        }
        let copy = move |shard: Rc<Shard<E>>| async move {
            let Shard { services, .. } = &*shard;
            let replicas = &services.replicas;
            replicas.await_registration(epoch);
            replicas.ask(Rc::new(ToController::new(services, epoch)));
            if is_first {
                let limits = LagLimits::of(millis(replicas.config().replica_lag_max()));
                services.effects.spawn(Rc::clone(replicas).review(limits));
                let dial = Registered::new(Rc::clone(replicas), Arc::clone(&services.identity));
                services.effects.spawn(follow(Rc::clone(replicas), Rc::new(dial)));
            }
        };
        shard.call_all(copy).await;
        while !services.stopping()
            && (controller.is_disk_stalled()
                || !is_unknown(send_heartbeat(services, &controller, epoch).await.as_ref()))
        {
            pause(services, HEARTBEAT).await;
        }
    }
}

/// Wait until the cluster has another member; return `false` if it never will.
async fn wait_for_peers<E: Effects>(services: &Rc<ShardServices<E>>, controller: &Rc<Controller<E>>) -> bool {
    let alone = cordon::report_changes(services, async || cordon::report_alone(services, controller).await);
    matches!(select(pin!(controller.others()), Box::pin(alone)).await, Either::Left((Ok(()), _)))
}

/// Register again when the cordoned log directories change. The same incarnation keeps its epoch and its leaderships.
async fn report_cordons<E: Effects>(
    services: Rc<ShardServices<E>>,
    controller: Rc<Controller<E>>,
    (host, bound): (String, Vec<SocketAddr>),
    incarnation: Uuid,
) {
    let report = async || {
        !controller.is_leaving()
            && register(&services, &controller, (&host, &bound), incarnation, None).await.is_some()
    };
    cordon::report_changes(&services, report).await;
}

/// Have others take over before this broker stops: its leaderships, and that of the quorum. Complete when they have, or take too long.
pub(super) async fn leave<E: Effects>(services: &Rc<ShardServices<E>>) {
    let Some(controller) = services.controller.clone().filter(|controller| !controller.is_alone()) else {
        return;
    };
    hand_over(services, &controller).await;
    rollback::store(services, &controller).await;
}

async fn hand_over<E: Effects>(services: &Rc<ShardServices<E>>, controller: &Rc<Controller<E>>) {
    controller.hand_over().await;
    let clock = services.effects.clock();
    let deadline = clock.now() + LEAVE_PATIENCE;
    let node = services.identity.node_id;
    let Some(epoch) = services.image().broker(node).map(|broker| broker.epoch) else { return };
    while clock.now() < deadline {
        let asked = send_heartbeat(services, controller, epoch);
        match clock.finish_by(deadline, pin!(asked)).await {
            Some(Some(LeaderReply::Heard { role: BrokerRole::Gone })) => return,
            // The broker has not seen its new registration yet. So it is still fenced, and has nothing to hand over.
            Some(reply) if is_unknown(reply.as_ref()) => return,
            Some(Some(_)) => pause(services, LEAVE_PAUSE).await,
            // Without a controller nobody will take over.
            Some(None) | None => break,
        }
    }
    tracing::warn!("controlled shutdown did not complete; stopping before all leaderships have moved");
}

async fn pause<E: Effects>(services: &ShardServices<E>, time: Duration) {
    let clock = services.effects.clock();
    clock.sleep(time).await;
}

fn random_id<E: Effects>(effects: &E) -> Uuid {
    Uuid::random(|| effects.random())
}

/// Register this life of the broker; yield its number, or `None` if that has to be tried again.
async fn register<E: Effects>(
    services: &Rc<ShardServices<E>>,
    controller: &Rc<Controller<E>>,
    (host, bound): (&str, &[SocketAddr]),
    incarnation: Uuid,
    clean_stop: Option<BrokerEpoch>,
) -> Option<BrokerEpoch> {
    let (config, node) = (services.config(), services.identity.node_id);

    let is_advertised =
        config.opened_listeners().filter_map(|it| config.advertised_for(&it.name)).any(|it| it.host == host);
    let guessed = host.parse().ok().filter(|_| !is_advertised);
    let endpoints = config.listeners().iter().zip(bound).map(|(listener, socket)| {
        let told = config.advertised_for(&listener.name).map(|told| (told.host.clone(), told.port));
        let (host, port) = told.unwrap_or_else(|| {
            (guessed.map_or_else(|| host.to_owned(), |ip| host_of(*socket, ip)), socket.port())
        });
        (listener.name.clone(), host, port)
    });
    let registration = Registration {
        node,
        incarnation,
        directories: services.logs.dirs().working().map(|dir| dir.directory_id()).collect(),
        endpoints: endpoints.collect(),
        rack: config.rack().map(str::to_owned),
        features: all_features()
            .map(|it| (it.name.to_owned(), *it.supported.start(), *it.supported.end()))
            .chain(crate::metadata::hold_as_feature(&config))
            .chain(cordon::cordoned_directories(services).into_iter().map(BrokerImage::cordon_as_feature))
            .chain(rollback::rolled_back(controller).into_iter().map(BrokerImage::rollback_as_feature))
            .collect(),
        clean_stop,
    };
    let registration = crate::controller::roles::with_role(registration, &config, controller.is_observer());
    match controller.have_done(services, LeaderRequest::Register { registration }).await? {
        LeaderReply::Registered { epoch } => {
            controller.set_refused(false);
            Some(epoch)
        }
        LeaderReply::Refused { code, reason } => {
            controller.note_refusal(code);
            tracing::warn!(reason, "the controller refused this broker's registration; retrying");
            None
        }
        _ => None,
    }
}

/// Say that this broker is there. If it is heard, nobody leads in its place for a session from now on without its wish.
async fn send_heartbeat<E: Effects>(
    services: &Rc<ShardServices<E>>,
    controller: &Rc<Controller<E>>,
    epoch: BrokerEpoch,
) -> Option<LeaderReply> {
    let heartbeat = Heartbeat {
        node: services.identity.node_id,
        epoch,
        applied: controller.committed_offset(),

        wants_shutdown: controller.is_leaving(),
    };
    let sent = services.effects.clock().now();
    let reply = controller.have_done(services, LeaderRequest::Heartbeat { heartbeat }).await;
    let until = controller.lease_end(sent, services.config().broker_session());
    // Who is fenced and does not know it yet believes that it leads what others do.
    let knows_fence = services.image().broker(heartbeat.node).is_none_or(|own| own.is_fenced);
    // A stopping broker that has been fenced gets the role `Gone`.
    let is_out = |role| matches!(role, BrokerRole::Fenced | BrokerRole::Gone);
    if matches!(reply, Some(LeaderReply::Heard { role }) if !is_out(role) || knows_fence) {
        for target in 0..services.placement.shards() {
            services.tell(target, move |shard| shard.replicas.lead_until(until)).await;
        }
    }
    reply
}

/// Whether the answer to a heartbeat says that the registration counts no more.
fn is_unknown(reply: Option<&LeaderReply>) -> bool {
    let codes = [ErrorCode::BrokerIdNotRegistered, ErrorCode::StaleBrokerEpoch].map(ErrorCode::code);
    matches!(reply, Some(LeaderReply::Refused { code, .. }) if codes.contains(code))
}

/// Tell the controller what this broker has of partitions that nobody leads, or whose leaders lack committed records. Replace the logs
/// that a rollback has made stale.
async fn report_unled<E: Effects>(services: Rc<ShardServices<E>>, controller: Rc<Controller<E>>) {
    while !services.stopping() {
        let look = |shard: Rc<ShardServices<E>>| async move {
            (shard.replicas.replace_stale_logs().await, shard.replicas.recovery_reports())
        };
        let (distrusted, reports): (Vec<bool>, Vec<_>) = services.call_all(look).await.into_iter().unzip();
        if let Some(generations) = controller.generations().filter(|_| !distrusted.contains(&true)) {
            generations.check().note_recovered();
        }
        for reports in reports.concat().chunks(REPORTS_MAX).map(<[_]>::to_vec) {
            let _asked_again = controller.have_done(&services, LeaderRequest::Report { reports }).await;
        }
        let clock = services.effects.clock();
        clock.finish_by(clock.now() + HEARTBEAT, pin!(controller.has_unled.notified())).await;
    }
}

/// How the leaders of a shard reach the active controller.
struct ToController<E: Effects> {
    /// Weak, since they own this.
    services: Weak<ShardServices<E>>,
    /// The registration of this life.
    epoch: BrokerEpoch,
    /// What is to be on record, and is not on its way yet.
    alterations: Rc<RefCell<BTreeMap<PartitionKey, Alteration>>>,
    is_sending: Rc<Cell<bool>>,
}

impl<E: Effects> ToController<E> {
    fn new(services: &Rc<ShardServices<E>>, epoch: BrokerEpoch) -> Self {
        Self {
            services: Rc::downgrade(services),
            epoch,
            alterations: Rc::default(),
            is_sending: Rc::default(),
        }
    }
}

impl<E: Effects> ControllerRequests for ToController<E> {
    /// Send what has come together, one request at a time. What is refused the leaders ask for again.
    fn alter(&self, partition: PartitionKey, alteration: Alteration) {
        self.alterations.borrow_mut().insert(partition, alteration);
        let Some(services) = self.services.upgrade() else { return };
        if self.is_sending.replace(true) {
            return;
        }
        let (effects, alterations) = (services.effects.clone(), Rc::clone(&self.alterations));
        let (is_sending, epoch) = (Rc::clone(&self.is_sending), self.epoch);
        effects.spawn(async move {
            loop {
                let all = Vec::from_iter(alterations.take());
                if all.is_empty() {
                    break;
                }
                for alterations in all.chunks(CHANGED_AT_ONCE).map(<[_]>::to_vec) {
                    let request =
                        LeaderRequest::Alter { leader: services.identity.node_id, epoch, alterations };
                    let asked = services.call_controller(|services, controller| async move {
                        let _asked_again = controller.have_done(&services, request).await;
                    });
                    asked.await;
                }
            }
            is_sending.set(false);
        });
    }
}
