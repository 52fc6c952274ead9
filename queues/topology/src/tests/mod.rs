//! Tests, and a short notation for changes.
//!
//! A line is `queue NAME`, `exchange NAME TYPE`, `bind SOURCE QUEUE KEY`, `unbind …`, `delete EXCHANGE`, `remove QUEUE`, `release`,
//! `policy NAME PATTERN PRIORITY`, `unset POLICY`, `vhost DESCRIPTION`, `drop` or `publish EXCHANGE KEY`. Flags and `name=value` arguments
//! follow. `-` is the empty name, and the flag `other` uses a second connection.

mod changes;
mod cluster;
mod fan_out;
mod filters;
mod log;
mod ownership;
mod parameters;
mod policies;
mod routing;
mod subscriptions;
mod switches;

use std::collections::BTreeSet;

use queue_types::{
    Catalog, Envelope, GatewayId, Message, Properties, QueueId, Table, TableView, Target, Value,
};

use crate::*;

const CAPACITY: Capacity = Capacity { stores: 4, bytes_max: usize::MAX };

fn owner(node: i32) -> Owner {
    Owner { gateway: GatewayId { node, incarnation: 7, shard: 1 }, connection: 3 }
}

fn value(text: &str) -> Value {
    if let Some(items) = text.strip_prefix('[') {
        return Value::Array(items.trim_end_matches(']').split(',').map(value).collect());
    }
    let number = text.parse().map(Value::I32).or_else(|_| text.trim_end_matches('L').parse().map(Value::I64));
    number.unwrap_or_else(|_| match text {
        "true" => Value::Bool(true),
        "void" => Value::Void,
        _ => text.into(),
    })
}

fn arguments(line: &str) -> Table {
    line.split(' ').filter_map(|word| word.split_once('=')).map(|(name, text)| (name, value(text))).collect()
}

fn word(line: &str, index: usize) -> &str {
    line.split(' ').nth(index).filter(|word| *word != "-").unwrap_or_default()
}

fn parse(table: &RoutingTable, vhost: &str, line: &str, by: Owner) -> Change {
    let has = |flag| line.split(' ').any(|word| word == flag);
    let (vhost, name, arguments) = (Name::from(vhost), Name::from(word(line, 1)), arguments(line));
    let (durable, auto_delete, third) = (has("durable"), has("auto-delete"), word(line, 2));
    let kind = if has("operator") { PolicyKind::Operator } else { PolicyKind::User };
    let to = if has("to-exchange") { Destination::Exchange } else { Destination::Queue };
    let (destination, key) = (to(third.into()), word(line, 3).into());
    let binding = Binding { destination, source: name.clone(), key, arguments: arguments.clone() };
    match word(line, 0) {
        "queue" => {
            let spec = QueueSpec { durable, exclusive: has("exclusive"), auto_delete, arguments };
            Change::DeclareQueue { vhost, name, spec, by: Some(by), naming: Naming::Client }
        }
        "exchange" => {
            let spec = ExchangeSpec {
                kind: third.into(),
                durable,
                auto_delete,
                internal: has("internal"),
                arguments,
            };
            Change::DeclareExchange { vhost, name, spec }
        }
        "bind" => Change::Bind { vhost, binding, by: Some(by) },
        "unbind" => Change::Unbind { vhost, binding, by: Some(by) },
        "delete" => Change::DeleteExchange { vhost, name, if_unused: has("if-unused") },
        "remove" => {
            let queue = table.vhost(&vhost).and_then(|host| host.queue(&name));
            Change::RemoveQueue { id: queue.map_or(QueueId(u64::MAX), |queue| queue.id) }
        }
        "release" => Change::Release { owner: by },
        "policy" => {
            let priority = word(line, 3).parse().unwrap();
            let spec =
                PolicySpec { pattern: third.into(), apply_to: "all".into(), priority, definition: arguments };
            Change::PutPolicy { vhost, kind, name, spec }
        }
        "unset" => Change::DeletePolicy { vhost, kind, name },
        "vhost" => {
            let default_queue_type = has("quorum").then(|| "quorum".into());
            Change::PutVhost {
                vhost,
                spec: VhostSpec { description: name.to_string(), tags: Vec::new(), default_queue_type },
            }
        }
        "drop" => Change::DeleteVhost { vhost },
        other => panic!("unknown request {other}"),
    }
}

fn message(line: &str) -> Message {
    let mut headers = Vec::new();
    arguments(line).encode(&mut headers);
    let headers = Some(TableView::read(&mut &headers[..]).unwrap());
    let properties = Properties { headers, ..Properties::default() }.to_vec();
    let (exchange, routing_key) = (word(line, 1).as_bytes(), word(line, 2).as_bytes());
    Message::new(&Envelope { exchange, routing_key, properties: &properties, ..Envelope::default() }, b"")
}

/// Everything in a table but its version, in a form that can be compared.
fn contents(table: &RoutingTable) -> BTreeSet<String> {
    table.records().filter(|it| !matches!(it, Record::Version(_))).map(|it| format!("{it:?}")).collect()
}

fn author(user: &str, replaces: Option<&[&str]>) -> Option<Author> {
    let replaces = replaces.map(|names| names.iter().map(|name| Name::from(*name)).collect());
    (!user.is_empty()).then(|| Author::new(Maker::new(user.into(), [10, 0, 0, 1].into(), true), replaces))
}

fn pick<'a>(random: &mut fastrand::Rng, choices: &[&'a str]) -> &'a str {
    choices[random.usize(..choices.len())]
}

/// A table with its log.
struct Broker {
    vhost: &'static str,
    table: RoutingTable,
    log: Vec<Record>,
    capacity: Capacity,
    author: Option<Author>,
}

impl Broker {
    fn new(lines: &str) -> Self {
        let mut broker = Self {
            vhost: "/",
            table: RoutingTable::default(),
            log: Vec::new(),
            capacity: CAPACITY,
            author: None,
        };
        broker.run(lines);
        broker
    }

    /// Make changes that are separated by semicolons and must succeed.
    fn run(&mut self, lines: &str) {
        for line in lines.split_terminator(';') {
            self.ask(line.trim()).unwrap();
        }
    }

    fn ask(&mut self, line: &str) -> Result<Applied, Error> {
        self.change(&parse(&self.table, self.vhost, line, owner(line.ends_with(" other").into())))
    }

    fn change(&mut self, change: &Change) -> Result<Applied, Error> {
        loop {
            let decision = decide::decide_for(&self.table, change, self.author.as_ref(), self.capacity)?;
            if self.author.as_ref().is_none_or(|it| it.replaces.is_none()) {
                assert_eq!(precheck(&self.table, change).unwrap().is_some(), decision.records.is_empty());
            }
            assert!(decision.records.len() <= 514, "a decision is bounded");
            self.table = decision.table;
            self.log.extend(decision.logged);
            if let Some(applied) = decision.applied {
                return Ok(applied);
            }
        }
    }

    fn host(&self) -> &Vhost {
        self.table.vhost(self.vhost).unwrap()
    }

    fn targets(&self, line: &str) -> Result<Vec<Target>, Error> {
        let (message, mut targets) = (message(line), Vec::new());
        self.table.route_publish(
            self.vhost,
            &message.parts().0,
            message.properties().headers,
            &mut targets,
        )?;
        assert!(targets.is_sorted());
        Ok(targets)
    }

    /// The sorted names of the queues that a message reaches.
    fn reached(&self, line: &str) -> Vec<String> {
        let name = |target| match target {
            Target::Queue(queue) => self.table.queue(queue.id).unwrap().name.to_string(),
            Target::Delayed(queue, delay_ms) => {
                format!("{}+{delay_ms}", self.table.queue(queue.id).unwrap().name)
            }
            Target::Topic(topic) => format!("topic {topic}"),
            Target::Subscribers(gateway) => format!("gateway {}", gateway.node),
        };
        let mut names: Vec<_> = self.targets(line).unwrap().into_iter().map(name).collect();
        names.sort();
        names
    }
}
