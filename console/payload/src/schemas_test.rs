//! Limits, references and the cache. The console's browser tests have the payloads of real serializers.

use std::cell::Cell;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::process::Channel;
use crate::worker::{Frame, STACK_BYTES, Worker};
use crate::{LookupError, Registry, Schemas};

/// The value at which the worker of these tests acts as if it had crashed.
const FATAL: &[u8] = b"fatal";

impl Channel for Worker {
    fn exchange(&mut self, request: &Frame) -> Result<Frame, String> {
        if request.body == FATAL {
            *self = Self::default();
            return Err("crashed".to_owned());
        }
        Ok(self.respond(request))
    }
}

impl<F: Fn(&str) -> Result<Value, LookupError>> Registry for F {
    fn get(&self, path: &str) -> Result<Vec<u8>, LookupError> {
        self(path).map(|body| body.to_string().into_bytes())
    }
}

fn framed(id: u8, body: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 0, id], body].concat()
}

/// With half of the stack of the decoder process.
fn decode(registry: impl Fn(&str) -> Value + Send, body: &[u8]) -> Result<String, String> {
    let registry = move |path: &str| Ok(registry(path));
    let run = move || {
        Schemas::new(Worker::default())
            .decoder(&registry, Instant::now())
            .decode(&framed(1, body))
            .unwrap()
            .json
    };
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES / 2);
    std::thread::scope(|scope| thread.spawn_scoped(scope, run).unwrap().join().unwrap())
}

fn avro(schema: &Value, body: &[u8]) -> Result<String, String> {
    decode(|_| json!({"schema": schema.to_string()}), body)
}

fn proto_schema(text: &str) -> Value {
    json!({"schemaType": "PROTOBUF", "schema": format!("syntax = \"proto3\"; {text}")})
}

fn proto(text: &str, body: &[u8]) -> Result<String, String> {
    decode(|_| proto_schema(text), &[&[0], body].concat())
}

fn field(number: u32, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(number, &body.to_vec(), &mut out);
    out
}

fn record(name: &str, of: &Value) -> Value {
    json!({"type": "record", "name": name, "fields": [{"name": "a", "type": of, "default": {}}]})
}

#[track_caller]
fn refused(outcome: Result<String, String>, reason: &str) {
    assert!(outcome.as_ref().is_err_and(|it| it.to_lowercase().contains(reason)), "{outcome:?}");
}

#[test]
fn avro_is_bounded() {
    let billion = b"\x80\xa8\xd6\xb9\x07";
    refused(avro(&json!({"type": "array", "items": "null"}), billion), "allocat");
    refused(avro(&json!("string"), billion), "allocat");
    refused(avro(&json!({"type": "fixed", "name": "F", "size": 1_u64 << 40}), b""), "allocat");
    refused(avro(&record("R", &json!("R")), b""), "recursion");
    let list = record("R", &json!(["null", "R"]));
    assert_eq!(avro(&list, &[2, 0]).unwrap(), r#"{"a":{"a":null}}"#);
    refused(avro(&list, &vec![2; 100_000]), "recursion");
    let nested = |depth| (0..depth).fold(json!("int"), |items, _| json!({"type": "array", "items": items}));
    assert_eq!(avro(&nested(64), &[0]).unwrap(), "[]");
    refused(avro(&nested(65), &[0]), "nested");
    refused(avro(&record(&"n".repeat(600), &json!("int")), &[0]), "longer");
    let decimal =
        |scale| json!({"type": "bytes", "logicalType": "decimal", "precision": scale, "scale": scale});
    assert_eq!(avro(&decimal(3), &[2, 0xfb]).unwrap(), "-0.005");
    refused(avro(&decimal(2_000_000_000), &[2, 1]), "digits");
    refused(avro(&json!("int"), &[2, 2, 2]), "2 bytes follow");
}

#[test]
fn protobuf_values_are_bounded() {
    let tree = "message M { repeated M a = 1; repeated int32 b = 2; }";
    let nested = |depth| (0..depth).fold(Vec::new(), |inner, _| field(1, &inner));
    assert!(proto(tree, &nested(64)).is_ok());
    refused(proto(tree, &nested(65)), "nested");
    refused(proto(tree, &vec![0x1b; 100_000]), "nested");
    refused(proto(tree, &[0x0a, 0].repeat(100_000)), "32 mib");
    refused(proto(tree, &field(2, &vec![1; 1 << 20])), "32 mib");
    refused(proto(tree, b"\x0a\xff\xff\xff\xff\x0f"), "truncated");
    refused(proto("message M { map<int32, M> a = 1; }", b"\x08\x02\x12\0"), "wire type");
    let any = "import \"google/protobuf/any.proto\"; message M { google.protobuf.Any a = 1; }";
    let packed = |depth| {
        (0..depth).fold(Vec::new(), |inner, _| field(1, &[field(1, b"x/M"), field(2, &inner)].concat()))
    };
    assert_eq!(proto(any, &packed(1)).unwrap(), r#"{"a":{"@type":"M","value":{}}}"#);
    refused(proto(any, &packed(2000)), "nested");
    let wordy = format!("message M {{ repeated M {} = 1; }}", "n".repeat(500));
    refused(proto(&wordy, &[0x0a, 0].repeat(20_000)), "8 mib");
}

#[test]
fn protobuf_schemas_are_bounded() {
    refused(proto(&"message M {".repeat(10_000), b""), "cannot be used");
    refused(
        proto(&format!("message M {{ {}", "oneof o { group G = 1 {".repeat(10_000)), b""),
        "cannot be used",
    );
    refused(
        proto(&format!("message M {{ {}", "extend M { optional group G = 1 {".repeat(10_000)), b""),
        "cannot be used",
    );
    refused(proto(&format!("package {}a; message M {{}}", "a.".repeat(10_000)), b""), "longer");
    refused(proto("enum E {} message M { E e = 1; }", b""), "cannot be used");
    let option = format!("option (o) = {{ {} {} }};", "a {".repeat(20_000), "}".repeat(20_000));
    assert_eq!(
        proto(&format!("import \"confluent/meta.proto\"; message M {{ {option} }}"), b"").unwrap(),
        "{}"
    );
    assert_eq!(proto(&format!("{} message M {{}}", "// a\n\n/* b */;".repeat(20_000)), b"").unwrap(), "{}");
    refused(proto(&"\u{1} ".repeat(50_000), b""), "cannot be used");
    refused(proto(&" ".repeat(600_000), b""), "512 kib");
}

#[test]
fn spelled_out_maps_and_built_in_imports_work() {
    let map = |key| {
        format!(
            "message M {{ repeated E m = 1; message E {{ option map_entry = true; {key} key = 1; int32 value = 2; }} }}"
        )
    };
    assert_eq!(proto(&map("string"), &field(1, b"\x0a\x01k\x10\x07")).unwrap(), r#"{"m":{"k":7}}"#);
    for key in ["double", "M", "repeated string"] {
        for body in [&b"\x0a\0"[..], b"\x08\0", b"\x0b\x0c", b"\x0d\0\0\0\0"] {
            refused(proto(&map(key), body), "map entry");
        }
    }
    let date = "import \"google/type/date.proto\"; message M { google.type.Date d = 1; }";
    assert_eq!(proto(date, &field(1, b"\x10\x02")).unwrap(), r#"{"d":{"year":0,"month":2,"day":0}}"#);
}

#[test]
fn the_conventions_of_confluents_serializers_are_followed() {
    let order = r#"{"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; message Order { map<string, string> tags = 1; message Item { string sku = 1; } }"}"#;
    let nested = decode(|_| serde_json::from_str(order).unwrap(), b"\x04\0\0\x0a\x01s");
    assert_eq!(nested.as_deref(), Ok(r#"{"sku":"s"}"#));
    assert_eq!(avro(&json!("bytes"), b"hello").as_deref(), Ok(r#""aGVsbG8=""#));
    let named = json!({"type": "record", "name": "v-1", "namespace": "db-1.shop", "fields": [{"name": "a-b", "type": "int"}]});
    assert_eq!(avro(&named, b"\x02").as_deref(), Ok(r#"{"a-b":1}"#));
}

#[test]
fn a_dense_graph_of_public_imports_compiles() {
    let registry = |path: &str| {
        let index = path.split('/').nth(2).unwrap().parse().unwrap_or(40);
        let imports = String::from_iter((0..index).map(|it| format!("import public \"{it}\";")));
        let mut response = proto_schema(&format!("{imports} message M{index} {{ M0 a = 1; }}"));
        response["references"] = (0..index)
            .map(|it| json!({"name": it.to_string(), "subject": it.to_string(), "version": 1}))
            .collect();
        response
    };
    assert_eq!(decode(registry, b"\0\x0a\0").unwrap(), r#"{"a":{}}"#);
}

#[test]
fn references_are_escaped_and_limited() {
    let refer = |schema: Value, name: &str| json!({"schema": schema.to_string(), "references": [{"name": name, "subject": name, "version": 3}]});
    let cycle = |path: &str| match path {
        "/schemas/ids/1" => refer(json!(["null", "n.R"]), "../a?b"),
        "/subjects/..%2Fa%3Fb/versions/3?deleted=true" => refer(record("n.R", &json!("int")), "../a?b"),
        other => panic!("{other}"),
    };
    assert_eq!(decode(cycle, &[2, 4]).unwrap(), r#"{"a":2}"#);
    let count = Cell::new(0);
    refused(
        decode(move |_| refer(json!("int"), &count.replace(count.get() + 1).to_string()), &[0]),
        "64 references",
    );
    refused(decode(|_| refer(json!("int"), ".."), &[0]), "invalid subject");
}

#[test]
fn the_registry_is_not_flooded_and_cached_schemas_outlast_an_outage() {
    let (calls, is_down) = (Cell::new(0), Cell::new(false));
    let registry = |path: &str| {
        calls.set(calls.get() + 1);
        match path {
            _ if is_down.get() => Err(LookupError::Registry("down".to_owned())),
            "/schemas/ids/1" => Ok(json!({"schema": "\"int\""})),
            _ => Err(LookupError::Schema("unknown".to_owned())),
        }
    };
    let (schemas, start) = (Schemas::new(Worker::default()), Instant::now());
    for (seconds, down, expected_calls) in [(0, false, 9), (400, true, 1), (405, true, 0), (411, false, 9)] {
        is_down.set(down);
        let mut decoder = schemas.decoder(&registry, start + Duration::from_secs(seconds));
        let decoded = (1..100).chain(1..100).filter_map(|id| decoder.decode(&framed(id, &[2]))?.json.ok());
        assert_eq!((decoded.count(), calls.take()), (2, expected_calls), "after {seconds} s");
    }
}

#[test]
fn crashes_are_limited_and_do_not_affect_other_requests() {
    let (schemas, registry) = (Schemas::new(Worker::default()), |_: &str| Ok(json!({"schema": "\"int\""})));
    for id in [1, 2] {
        let mut decoder = schemas.decoder(&registry, Instant::now());
        let mut decode = |id, body| decoder.decode(&framed(id, body)).unwrap().json;
        for _ in 0..2 {
            assert_eq!(decode(id, &[2]).unwrap(), "1");
            refused(decode(id, FATAL), "crashed");
        }
        refused(decode(1, &[2]), "skipped");
        refused(decode(2, &[2]), "skipped");
    }
}

#[test]
fn arbitrary_bytes_give_valid_json_or_an_error() {
    let logical = |of, name| json!({"type": of, "logicalType": name});
    let union = json!(["null", "R", "float", logical("bytes", "big-decimal"), logical("long", "timestamp-millis"),
        logical("int", "date"), {"type": "map", "values": "R"}, {"type": "enum", "name": "E", "symbols": ["A"]}]);
    let registry = |path: &str| {
        Ok(match path {
            "/schemas/ids/1" => json!({"schema": record("R", &union).to_string()}),
            _ => proto_schema(
                "message M { map<int32, M> a = 1; oneof o { M b = 2; float c = 3; } message N {} }",
            ),
        })
    };
    let schemas = Schemas::new(Worker::default());
    let mut decoder = schemas.decoder(&registry, Instant::now());
    for id in [1, 2] {
        let mut valid = 0;
        for seed in 0..20_000_u64 {
            let mut body = seed
                .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                .to_be_bytes()
                .map(|it| if it > 240 { it } else { it % 20 });
            body[0] *= 2 - id;
            if let Ok(text) = decoder.decode(&framed(id, &body[..(seed % 9) as usize])).unwrap().json {
                assert!(serde_json::from_str::<serde::de::IgnoredAny>(&text).is_ok(), "{text}");
                valid += 1;
            }
        }
        assert!(valid > 100, "{valid}");
    }
}

#[test]
fn unusual_proto2_fields_never_panic() {
    let entry = "{ option map_entry = true; optional int32 key = 1; optional M value = 2; }";
    let mut valid = 0;
    for label in ["optional", "required", "repeated", ""] {
        for field in [
            &format!("group G = 1 {entry}"),
            "group G = 1 {}",
            "E a = 1;",
            "M a = 1 [packed = true];",
            "N a = 1 [default = X];",
            "map<bool, E> a = 1;",
        ] {
            for member in [format!("{label} {field}"), format!("oneof o {{ {label} {field} }}")] {
                let text = format!("message M {{ {member} message E {entry} enum N {{ A = 3; }} }}");
                for body in
                    [&b"\0"[..], b"\0\x0a\x02\x12\0", b"\0\x08\x07", b"\0\x0b\x0c", b"\0\x0b\x02\x12\0"]
                {
                    valid += usize::from(
                        decode(|_| json!({"schemaType": "PROTOBUF", "schema": text}), body).is_ok(),
                    );
                }
            }
        }
    }
    assert!(valid > 20, "{valid}");
}
