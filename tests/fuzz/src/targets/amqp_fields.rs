//! AMQP field tables, message properties and methods: whatever decodes can be encoded, and decodes to the same again.

use amqp::{LongString, Method, TableBuf};
use bytes::BytesMut;
use queue_types::{Properties, Table, Value};

use crate::Mutator;

pub(crate) fn case(mutator: &mut Mutator) {
    let mut bytes = properties(mutator);
    mutator.mutate(&mut bytes);
    if let Ok(parsed) = Properties::parse(&bytes) {
        let encoded = parsed.to_vec();
        assert_eq!(Properties::parse(&encoded).expect("what was encoded decodes").to_vec(), encoded);
        let table = parsed.headers.unwrap_or_default().to_table();
        assert_eq!(TableBuf::new(&table).view().to_table().len(), table.len());
        let mut changed = Vec::new();
        parsed.encode_with_headers(&[("BCC", None), ("n", Some(&Value::I64(7)))], &mut changed);
        let changed = Properties::parse(&changed).expect("changed headers decode");
        assert!(changed.header("BCC").is_none());
        assert_eq!(changed.header("n").and_then(|value| value.as_i64()), Some(7));
    }

    let table = TableBuf::new(&table(mutator, 3));
    let mut bytes = encode(&method(mutator, &table));
    mutator.mutate(&mut bytes);
    if let Ok(method) = Method::decode(&bytes) {
        assert_eq!(Method::decode(&encode(&method)), Ok(method));
    }
}

fn encode(method: &Method<'_>) -> Vec<u8> {
    let mut out = BytesMut::new();
    method.encode(&mut out);
    out.into()
}

pub(super) fn table(mutator: &mut Mutator, depth: usize) -> Table {
    (0..mutator.below(4))
        .map(|_| (*mutator.pick(&["", "n", "BCC", "x-priority"]), value(mutator, depth)))
        .collect()
}

fn value(mutator: &mut Mutator, depth: usize) -> Value {
    match mutator.below(if depth == 0 { 8 } else { 12 }) {
        0 => Value::Void,
        1 => Value::Bool(true),
        2 => Value::I16(-2),
        3 => Value::F64(f64::from_bits(mutator.next())),
        4 => Value::Decimal(2, 314),
        5 => Value::Timestamp(mutator.next()),
        6 => Value::Bytes(vec![0xFF; mutator.below(5)]),
        7 => "text".into(),
        8 | 9 => Value::Array((0..mutator.below(3)).map(|_| value(mutator, depth - 1)).collect()),
        _ => table(mutator, depth - 1).into(),
    }
}

pub(super) fn properties(mutator: &mut Mutator) -> Vec<u8> {
    let headers = TableBuf::new(&table(mutator, 3));
    let mut maybe = || mutator.below(2) == 0;
    let properties = Properties {
        content_type: maybe().then_some(b"text/plain"),
        headers: maybe().then(|| headers.view()),
        priority: maybe().then_some(5),
        expiration: maybe().then_some(b"100"),
        timestamp: maybe().then_some(1),
        user_id: maybe().then_some(b"guest"),
        ..Properties::default()
    };
    properties.to_vec()
}

/// A method that a client may send on an open connection.
pub(super) fn method<'a>(mutator: &mut Mutator, table: &'a TableBuf) -> Method<'a> {
    let [first, second, nowait] = [(); 3].map(|()| mutator.below(2) == 0);
    let (queue, arguments) = ("q", table.view());
    let (consumer_tag, tag) = (*mutator.pick(&["", "", "a", "b"]), mutator.next() % 4);
    match mutator.below(20) {
        0..=2 => Method::BasicConsume {
            queue,
            consumer_tag,
            no_local: false,
            no_ack: first,
            exclusive: second,
            nowait,
            arguments,
        },
        3 => Method::BasicCancel { consumer_tag, nowait },
        4 => Method::BasicGet { queue, no_ack: first },
        5 => Method::BasicAck { tag, multiple: first },
        6 => Method::BasicNack { tag: 0, multiple: true, requeue: first },
        7 => Method::BasicRecover { requeue: true },
        8 => Method::BasicQos { prefetch_size: 0, prefetch_count: first.into(), global: second },
        9 => Method::ConfirmSelect { nowait },
        10 => Method::TxSelect,
        11 => *mutator.pick(&[Method::TxCommit, Method::TxRollback]),
        12 => Method::QueueDeclare {
            queue,
            passive: first,
            durable: true,
            exclusive: second,
            auto_delete: false,
            nowait,
            arguments,
        },
        13 => Method::QueueBind { queue, exchange: "x", routing_key: "", nowait, arguments },
        14 => Method::ChannelClose { code: 200, text: b"", class: 0, method: 0 },
        15 if first && second => Method::ConnectionClose { code: 200, text: b"", class: 0, method: 0 },
        15 => Method::ConnectionUpdateSecret { secret: LongString(b"new"), reason: "" },
        _ => {
            let routing_key = mutator.pick(&["q", "nowhere"]).as_bytes();
            Method::BasicPublish { exchange: b"", routing_key, mandatory: first, immediate: false }
        }
    }
}
