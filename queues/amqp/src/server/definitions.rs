//! Turns the methods of the classes `exchange` and `queue` into requests.

use queue_types::TableView;

use super::channel::{Channel, Pending};
use super::{Binding, Definition, Host, REPLY_TO, Request, Shared};
use crate::{Code, Exception, Method};

/// A request, what follows it, and the method's `nowait`.
type Translated = (Definition, Pending, bool);

impl Channel {
    pub(super) fn define(
        &mut self,
        shared: &mut Shared,
        host: &mut dyn Host,
        method: Method<'_>,
    ) -> Result<(), Exception> {
        let (definition, then, nowait) =
            exchange_method(method).map_or_else(|| self.queue_method(method), Ok)?;
        self.nowait = nowait;
        self.request(shared, host, Request::Topology(definition), then);
        Ok(())
    }

    /// The empty name stands for the queue that the channel declared last.
    pub(super) fn queue_name<'a>(&'a self, name: &'a str) -> Result<&'a str, Exception> {
        let name = [name, &self.last_queue].into_iter().find(|name| !name.is_empty());
        name.ok_or_else(|| Code::NotFound.because("no previously declared queue"))
    }

    fn queue_method(&self, method: Method<'_>) -> Result<Translated, Exception> {
        let queue_binding = |queue: &str, exchange, key: &str, arguments| {
            let name = self.queue_name(queue)?;
            let key = if queue.is_empty() && key.is_empty() { name } else { key };
            Ok::<_, Exception>(Binding { to_queue: true, ..binding(exchange, name, key, arguments) })
        };
        Ok(match method {
            Method::QueueDeclare { queue, passive, nowait, .. } if passive || queue.starts_with(REPLY_TO) => {
                (Definition::FindQueue { name: one_line(queue) }, Pending::Report, nowait)
            }
            Method::QueueDeclare { queue, durable, exclusive, auto_delete, nowait, arguments, .. } => {
                let (name, arguments) = (one_line(queue), arguments.to_table());
                (
                    Definition::DeclareQueue { name, durable, exclusive, auto_delete, arguments },
                    Pending::Report,
                    nowait,
                )
            }
            Method::QueueDelete { queue, if_unused, if_empty, nowait } => {
                let name = one_line(self.queue_name(queue)?);
                (Definition::DeleteQueue { name, if_unused, if_empty }, Pending::Report, nowait)
            }
            Method::QueuePurge { queue, nowait } => {
                (Definition::Purge { name: self.queue_name(queue)?.into() }, Pending::Report, nowait)
            }
            Method::QueueBind { queue, exchange, routing_key, nowait, arguments } => {
                let binding = queue_binding(queue, exchange, routing_key, arguments)?;
                (Definition::Bind(binding), Pending::Reply(Method::QueueBindOk), nowait)
            }
            Method::QueueUnbind { queue, exchange, routing_key, arguments } => {
                let binding = queue_binding(queue, exchange, routing_key, arguments)?;
                (Definition::Unbind(binding), Pending::Reply(Method::QueueUnbindOk), false)
            }
            _ => return Err(Code::CommandInvalid.because("unimplemented method")),
        })
    }
}

fn exchange_method(method: Method<'_>) -> Option<Translated> {
    let (definition, reply, nowait) = match method {
        Method::ExchangeDeclare { exchange, passive: true, nowait, .. } => {
            (Definition::FindExchange { name: one_line(exchange) }, Method::ExchangeDeclareOk, nowait)
        }
        Method::ExchangeDeclare {
            exchange, kind, durable, auto_delete, internal, nowait, arguments, ..
        } => {
            let (name, kind, arguments) = (one_line(exchange), kind.into(), arguments.to_table());
            let declare =
                Definition::DeclareExchange { name, kind, durable, auto_delete, internal, arguments };
            (declare, Method::ExchangeDeclareOk, nowait)
        }
        Method::ExchangeDelete { exchange, if_unused, nowait } => {
            let name = one_line(exchange);
            (Definition::DeleteExchange { name, if_unused }, Method::ExchangeDeleteOk, nowait)
        }
        Method::ExchangeBind { destination, source, routing_key, nowait, arguments } => {
            let binding = binding(source, destination, routing_key, arguments);
            (Definition::Bind(binding), Method::ExchangeBindOk, nowait)
        }
        Method::ExchangeUnbind { destination, source, routing_key, nowait, arguments } => {
            let binding = binding(source, destination, routing_key, arguments);
            (Definition::Unbind(binding), Method::ExchangeUnbindOk, nowait)
        }
        _ => return None,
    };
    Some((definition, Pending::Reply(reply), nowait))
}

fn binding(source: &str, destination: &str, key: &str, arguments: TableView<'_>) -> Binding {
    let (source, destination) = (one_line(source), one_line(destination));
    Binding { source, destination, to_queue: false, key: key.into(), arguments: arguments.to_table() }
}

/// RabbitMQ removes line breaks from names.
fn one_line(name: &str) -> String {
    name.replace(['\r', '\n'], "")
}
