//! Tests of the pure parts of streams.

use std::sync::Arc;

use bytes::Bytes;
use model::{EndMarker, Offset, Producer, ProducerId, RecordBatch, RecordBatchBuilder};
use queue_types::{Envelope, Message, Properties, Table, Value};

use super::arguments::{OFFSET, Selection, Start, retention};
use super::decode::Chunk;
use super::records::push_record;

fn chunk(batches: Bytes, arguments: &Table) -> Chunk {
    let selection = Arc::new(Selection::parse("s", arguments, 0).unwrap());
    Chunk {
        batches,
        aborted: Vec::new(),
        from: Offset::ZERO,
        partition: None,
        selection,
        bytes_max: usize::MAX,
    }
}

fn offsets(chunk: Chunk) -> (Vec<i64>, i64) {
    let decoded = chunk.decode().unwrap();
    let offset = |message: &Message| message.properties().header(OFFSET).unwrap().as_i64().unwrap();
    (decoded.messages.iter().map(offset).collect(), decoded.next.0)
}

const fn batch() -> RecordBatchBuilder {
    RecordBatchBuilder::new(Offset::ZERO)
}

#[test]
fn a_message_comes_back_unchanged_and_kafka_sees_text() {
    let properties =
        Properties { content_type: Some(b"a/b"), delivery_mode: Some(2), ..Properties::default() }.to_vec();
    let envelope =
        Envelope { exchange: b"x", routing_key: b"k", properties: &properties, ..Envelope::default() };
    let sent = Message::new(&envelope, b"body")
        .with_header("n", &Value::I16(-5))
        .with_header("f", &Value::F64(f64::MIN))
        .with_header("nested", &Table::new().with("a", 1).into())
        .with_header("millrace-exchange", &"forged".into());
    let mut records = batch();
    push_record(&mut records, "s", &sent.with_header("BCC", &vec![Value::from("hidden")].into()), 7);
    assert!(records.size() <= RecordBatch::HEADER_SIZE + sent.record_bytes_max());
    let bytes = records.build();
    let record = RecordBatch::parse(&bytes).unwrap().iter().next().unwrap().unwrap();
    assert_eq!((record.key, record.value), (Some(&b"k"[..]), Some(&b"body"[..])));
    let texts =
        record.headers[..4].iter().map(|it| format!("{}={}", it.key, it.value.unwrap().escape_ascii()));
    assert_eq!(
        Vec::from_iter(texts),
        ["n=-5", "f=-1.7976931348623157e308", "content-type=a/b", "millrace-exchange=x"]
    );
    assert_eq!(
        chunk(bytes, &Table::new()).decode().unwrap().messages,
        [sent.with_header(OFFSET, &Value::I64(0))]
    );
}

#[test]
fn any_kafka_record_makes_a_valid_message() {
    let (long, huge) = ("n".repeat(256), vec![b'v'; 1 << 17]);
    let headers = [
        ("millrace-amqp", Some(&[0xff][..])),
        ("millrace-exchange", Some(long.as_bytes())),
        (&long, None),
        ("huge", Some(&huge)),
        ("message-id", Some(b"id")),
        (OFFSET, Some(b"forged")),
    ];
    for key in [long.as_bytes(), &[0xff]] {
        let bytes = batch().record_with_headers(5_000, Some(key), None, &headers).build();
        let message = chunk(bytes, &Table::new()).decode().unwrap().messages.remove(0);
        let ((envelope, body), properties) = (message.parts(), message.properties());
        assert_eq!([envelope.exchange, envelope.routing_key, body], [&b""[..], b"s", b""]);
        assert_eq!((properties.message_id, properties.timestamp), (Some(&b"id"[..]), Some(5)));
        assert_eq!(properties.header("x-millrace-key").unwrap().as_bytes(), Some(key));
        assert_eq!(properties.header(OFFSET).unwrap().as_i64(), Some(0));
        assert!(properties.header("huge").is_none());
    }
}

#[test]
fn aborted_records_and_markers_are_skipped() {
    let data = |id| Producer::new(id, 0).batch().record(0, None, None).build();
    let end =
        |id, commits| EndMarker { producer: Producer::new(id, 0), commits, coordinator_epoch: 0 }.to_batch(0);
    let log = [data(1), data(2), end(1, false), data(1), end(1, true), end(2, true), data(1), end(1, false)];
    let log = (0_i64..).zip(log).flat_map(|(offset, batch)| [&offset.to_be_bytes(), &batch[8..]].concat());
    let aborted = vec![(ProducerId(1), Offset(0)), (ProducerId(1), Offset(6))];
    assert_eq!(offsets(Chunk { aborted, ..chunk(log.collect(), &Table::new()) }), (vec![1, 3], 8));
}

#[test]
fn a_batch_is_resumed_where_memory_ran_out() {
    let bytes = (0..3).fold(batch(), |batch, _| batch.record(0, None, None)).build();
    for from in 0..3 {
        let short = Chunk { from: Offset(from), bytes_max: 0, ..chunk(bytes.clone(), &Table::new()) };
        assert_eq!(offsets(short), (vec![from], from + 1));
    }
}

#[test]
fn a_malformed_record_fails_after_those_before_it() {
    let mut bytes = batch().record(0, None, None).build().to_vec();
    bytes[RecordBatch::HEADER_SIZE - 1] += 1;
    let from = |offset| Chunk { from: Offset(offset), ..chunk(bytes.clone().into(), &Table::new()) };
    assert_eq!(offsets(from(0)), (vec![0], 1));
    assert!(from(1).decode().is_err());
}

#[test]
fn a_filter_selects_by_value() {
    let add = |batch: RecordBatchBuilder, value: Option<&str>| {
        batch.record_with_headers(0, None, None, &[("x-stream-filter-value", value.map(str::as_bytes))])
    };
    let bytes = [Some("a"), None, Some("b"), Some("c")].into_iter().fold(batch(), add).build();
    let one = Table::new().with("x-stream-filter", "b");
    for (arguments, expected) in [
        (one.clone(), vec![2]),
        (one.with("x-stream-match-unfiltered", true), vec![1, 2]),
        (Table::new().with("x-stream-filter", vec![Value::from("c"), "a".into()]), vec![0, 3]),
    ] {
        assert_eq!(offsets(chunk(bytes.clone(), &arguments)), (expected, 4));
    }
}

#[test]
fn arguments_are_parsed_or_refused() {
    let start = |value: Value| {
        Selection::parse("s", &Table::new().with(OFFSET, value), 90_000).ok().map(|it| it.start)
    };
    assert_eq!(start("1m".into()), Some(Start::UnixMs(30_000)));
    assert_eq!(start(Value::Timestamp(u64::MAX)), Some(Start::UnixMs(i64::MAX)));
    assert_eq!(start(Value::U8(3)), Some(Start::Offset(3)));
    for bad in ["", "5", "h", "-1h", "1é", "9223372036854775807Y"] {
        assert_eq!(start(bad.into()), None, "{bad}");
        assert!(retention(&Table::new().with("x-max-age", bad)).is_err(), "{bad}");
    }
    let limits = Table::new().with("x-max-age", "2D").with("x-stream-max-segment-size-bytes", 5);
    assert_eq!(retention(&limits).unwrap().map(|(_, value)| value), [172_800_000, -1, 1 << 20]);
}
