//! Declares, binds, purges and deletes exchanges and queues.

use ::amqp::Code;
use ::amqp::server::{self, Definition, REPLY_TO, Response};
use ::topology::{Binding, Change, Destination, Error, ExchangeSpec, Name, Naming, QueueSpec};
use runtime::Effects;

use super::requests::{Outcome, Services, refused};
use crate::queues::access::{Kind, Right};
use crate::queues::gateway::Declared;
use crate::queues::topology;

impl<E: Effects> Services<E> {
    pub(super) async fn define(&self, definition: Definition) -> Outcome {
        let (vhost, by) = (Name::from(self.vhost()), Some(self.client.owner()));
        let change = match definition {
            Definition::FindExchange { name } => return self.find_exchange(&name).await,
            Definition::FindQueue { name } => return self.find_queue(name).await,
            Definition::DeclareQueue { name, durable, exclusive, auto_delete, arguments } => {
                return self
                    .declare_queue(&name, QueueSpec { durable, exclusive, auto_delete, arguments })
                    .await;
            }
            Definition::DeleteQueue { name, if_unused, if_empty } => {
                return self.delete_queue(&name, if_unused, if_empty).await;
            }
            Definition::Purge { name } => return self.purge(&name).await,
            Definition::DeclareExchange { name, kind, durable, auto_delete, internal, arguments } => {
                let spec = ExchangeSpec { kind, durable, auto_delete, internal, arguments };
                Change::DeclareExchange { vhost, name: name.into(), spec }
            }
            Definition::DeleteExchange { name, if_unused } => {
                Change::DeleteExchange { vhost, name: name.into(), if_unused }
            }
            Definition::Bind(binding) => Change::Bind { vhost, binding: convert(binding), by },
            Definition::Unbind(binding) => Change::Unbind { vhost, binding: convert(binding), by },
        };
        let author = self.user()?.author_of(&self.shard, &*self.table().await?, &change)?;
        topology::change_for(&self.shard, change, author).await.map_err(refused)?;
        Ok(Response::Done)
    }

    async fn find_exchange(&self, name: &str) -> Outcome {
        if name.is_empty() {
            return Err(Code::AccessRefused.because("operation not permitted on the default exchange"));
        }
        self.user()?.check(&self.shard, Right::Any, Kind::Exchange, self.vhost(), name)?;
        match self.table().await?.vhost(self.vhost()).and_then(|vhost| vhost.exchange(name)) {
            Some(_) => Ok(Response::Done),
            None => Err(refused(Error::no_exchange(self.vhost(), name))),
        }
    }

    async fn find_queue(&self, name: String) -> Outcome {
        let vhost = self.vhost();
        if !name.starts_with(REPLY_TO) {
            self.user()?.check(&self.shard, Right::Any, Kind::Queue, vhost, &name)?;
            return declared(self.client.declare_passive(vhost, &name).await);
        }
        if name == REPLY_TO || self.client.has_reply_consumer(vhost, name.as_bytes()).await {
            return Ok(Response::Queue { name, messages: 0, consumers: 1 });
        }
        Err(refused(Error::no_queue(vhost, &name)))
    }

    async fn declare_queue(&self, name: &str, spec: QueueSpec) -> Outcome {
        let (name, naming) = match name {
            "" => (self.client.generate_name(), Naming::Server),
            name => (name.into(), Naming::Client),
        };
        let (vhost, by) = (self.vhost().into(), Some(self.client.owner()));
        let change = Change::DeclareQueue { vhost, name: Name::clone(&name), spec: spec.clone(), by, naming };
        let author = self.user()?.author_of(&self.shard, &*self.table().await?, &change)?;
        declared(self.client.declare(self.vhost(), &name, spec, naming, author).await)
    }

    async fn delete_queue(&self, name: &str, if_unused: bool, if_empty: bool) -> Outcome {
        let (user, vhost) = (self.user()?, self.vhost());
        user.check(&self.shard, Right::Configure, Kind::Queue, vhost, name)?;
        let table = self.table().await?;
        if let Some(queue) = table.vhost(vhost).and_then(|vhost| vhost.queue(name)) {
            user.check_change(&self.shard, &table, &Change::RemoveQueue { id: queue.id })?;
        }
        let messages = self.client.delete(vhost, name, if_unused, if_empty).await.map_err(refused)?;
        Ok(Response::Deleted { messages: messages.unwrap_or(0) })
    }

    async fn purge(&self, name: &str) -> Outcome {
        let (queue, _) = self.readable_queue(name).await?;
        let queue = self.unless_stream(&queue, "queue.purge")?;
        self.user()?.audit(&self.shard, "queue.purge", self.vhost(), name);
        let messages = self.client.purge(queue).await.map_err(|error| self.queue_failure(error, name))?;
        Ok(Response::Purged { messages })
    }
}

fn declared(result: Result<Declared, Error>) -> Outcome {
    let Declared { name, counts, .. } = result.map_err(refused)?;
    Ok(Response::Queue { name: name.to_string(), messages: counts.ready, consumers: counts.consumers })
}

fn convert(binding: server::Binding) -> Binding {
    let server::Binding { source, destination, to_queue, key, arguments } = binding;
    let kind = if to_queue { Destination::Queue } else { Destination::Exchange };
    Binding { source: source.into(), destination: kind(destination.into()), key: key.into(), arguments }
}
