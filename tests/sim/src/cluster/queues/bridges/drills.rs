//! The drills of the bridge workload: a command arrives after its sender was replaced, or is lost with its sender.

use std::rc::Rc;

use model::NodeId;

use super::share_locks::{self, Handover};
use crate::cluster::clients::{Admin, AdminStep, Client};
use crate::cluster::nodes::Node;
use crate::cluster::queues::drills::wait;
use crate::cluster::queues::links::{LinkFault, Trigger};

/// A drill usually ends this cut earlier.
pub(super) const CUT: LinkFault = LinkFault::Cut { for_ms: 8_000 };
/// Long enough for a client to give up on a connection, and for its store to evict that connection.
const TAKEOVER_MS: u64 = 1_200;
const TAKEOVER_REQUESTS: u64 = 15;
/// How often a drill looks for its trigger before it gives up.
const TRIGGER_POLLS: usize = 100;

#[derive(Debug, Clone, Copy)]
pub(crate) enum BridgeDrill {
    /// A store fails to commit a command, and the gateway is killed before it can repeat it.
    LoseCommand(Trigger),
    /// A command is delayed while its MQTT client continues on another connection.
    DelayPastTakeover(Trigger),
    /// A command is delayed while the partitions of this topic get other leaders.
    DelayPastElection(Trigger, &'static str),
    /// A record passes from one member of the share group to another.
    PassLock(Handover),
}

impl BridgeDrill {
    pub(in crate::cluster::queues) async fn run(
        self,
        client: &mut Client,
        brokers: &[Rc<Node>],
    ) -> Option<()> {
        match self {
            Self::LoseCommand(trigger) => {
                let gateway = inject(client, trigger, LinkFault::FailAppend).await?;
                wait(client, 0).await;
                brokers.iter().find(|it| it.id == gateway)?.kill();
            }
            Self::DelayPastTakeover(trigger) => {
                inject(client, trigger, CUT).await?;
                wait(client, TAKEOVER_MS + TAKEOVER_REQUESTS * client.stage.request_ms).await;
            }
            Self::DelayPastElection(trigger, topic) => {
                inject(client, trigger, CUT).await?;
                move_leaders(client, topic).await?;
                client.stage.fault_is_near.notify_all();
                wait(client, 800).await;
            }
            Self::PassLock(handover) => share_locks::pass_lock(client, handover).await?,
        }
        client.stage.stores.borrow_mut().faults.links.heal();
        wait(client, 300).await;
        Some(())
    }
}

/// Wake the clients, and wait until one of them has triggered the fault. Returns the broker of its gateway.
pub(super) async fn inject(client: &Client, trigger: Trigger, fault: LinkFault) -> Option<NodeId> {
    let stage = &client.stage;
    stage.stores.borrow_mut().faults.links.last_hit = None;
    stage.stores.borrow_mut().faults.links.armed.push((trigger, fault));
    stage.fault_is_near.notify_all();
    for _ in 0..TRIGGER_POLLS {
        wait(client, 20).await;
        if let Some(gateway) = stage.stores.borrow().faults.links.last_hit {
            stage.oracle.tell(|| format!("{fault:?} has hit a gateway of broker {}", gateway.0));
            return Some(gateway);
        }
    }
    None
}

/// Elect the next replica of each partition. The old leaders keep running.
pub(super) async fn move_leaders(client: &mut Client, topic: &'static str) -> Option<()> {
    let image = client.stage.rule.borrow().image();
    let mut admin = Admin::new(Client::new(&client.stage, &client.name, client.rng.u64(..)));
    for (partition, index) in image.topic(topic)?.partitions.iter().zip(0..) {
        let mut replicas = Vec::from_iter(partition.replicas.iter().map(|it| it.0));
        replicas.rotate_left(1);
        admin.carry_out(&AdminStep::Reassign(topic, index, Some(replicas))).await;
    }
    admin.carry_out(&AdminStep::ElectPreferred).await;
    Some(())
}
