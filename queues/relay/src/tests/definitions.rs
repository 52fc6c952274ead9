use serde_json::{Value as Json, json};

use crate::Kind::{Bridge, Shovel};
use crate::{Definition, Endpoint};

fn with(mut base: Json, changes: &Json) -> Json {
    changes.as_object().unwrap().iter().for_each(|(key, value)| base[key] = value.clone());
    base
}

fn shovel() -> Json {
    json!({"src-uri": ["amqps://ann:s3cret@old/v"], "src-tls": {"certificate": "c", "key": "s3cret"}, "src-queue": "q", "dest-uri": "amqp://", "dest-queue": "q"})
}

#[test]
fn uris_are_read_as_rabbitmq_reads_them() {
    for (uri, address, vhost, password) in [
        ("amqp://", None, "/", None),
        ("amqp://ann@/shop", None, "shop", None),
        (" AMQPS://a:p%2F:@x@host/%2f?heartbeat=5 ", Some(("host", 5671)), "/", Some("p/:@x")),
        ("amqp://[::1]:1/", Some(("::1", 1)), "/", None),
    ] {
        let found = Endpoint::parse(Shovel, uri, &[].into()).unwrap();
        assert_eq!(
            (found.remote.as_ref().map(|it| (&*it.host, it.port)), &*found.vhost, found.password.as_deref()),
            (address, vhost, password)
        );
    }
}

#[test]
fn errors_name_the_field_and_no_secret() {
    for (kind, changes, expected) in [
        (Shovel, json!({"dest-uri": "amqp://ann:s3cret/x@host"}), "dest-uri: expected"),
        (Shovel, json!({"dest-uri": "amqp://ann:s3cret"}), "dest-uri: expected"),
        (Shovel, json!({"dest-uri": "amqps://host?password=s3cret"}), "reads no file"),
        (Shovel, json!({"src-uri": "amqp://old"}), "has no TLS"),
        (Shovel, json!({"dest-uri": []}), "dest-uri is missing"),
        (Shovel, json!({"dest-uri": "amqps://old/v"}), "its own source"),
        (Shovel, json!({"dest-qeue": "q"}), "dest-qeue is unknown"),
        (Shovel, json!({"dest-exchange": "x"}), "exclude each other"),
        (Shovel, json!({"src-protocol": "amqp10"}), "AMQP 1.0"),
        (Shovel, json!({"delete-after": -1}), "src-delete-after must be"),
        (
            Shovel,
            json!({"delete-after": "empty", "src-consumer-args": {"x-stream-offset": "first"}}),
            "never becomes empty",
        ),
        (Bridge, json!({"in": "a/#/b"}), "whole levels"),
        (Bridge, json!({"in": "$SYS/#"}), "local prefix"),
        (Bridge, json!({"in": "+/b", "protocol": "3.1.1"}), "overlap"),
        (Bridge, json!({"remote": "mqtt://"}), "no host"),
        (Bridge, json!({"out": []}), "needs a filter"),
    ] {
        let base = if kind == Shovel { shovel() } else { json!({"remote": "mqtt://hub", "out": "a/#"}) };
        let error = Definition::parse(kind, "/", "name", &with(base, &changes)).err().unwrap();
        assert!(error.contains(expected) && !error.contains("s3cret"), "{changes}: {error}");
    }
}

#[test]
fn secrets_survive_a_round_trip_but_do_not_follow_to_another_host() {
    let shown = Shovel.without_secrets(shovel());
    assert!(!shown.to_string().contains("s3cret"));
    assert_eq!(Shovel.replacing(shown.clone(), Some(shovel()), true), shovel());
    let moved = with(shown, &json!({"src-uri": "amqps://ann@other/v"}));
    assert_eq!(Shovel.replacing(moved.clone(), Some(shovel()), false), moved);
}

#[test]
fn an_import_pauses_what_it_changes() {
    let paused = with(shovel(), &json!({"paused": true}));
    assert_eq!(Shovel.replacing(with(shovel(), &json!({"paused": false})), None, true), paused);
    assert_eq!(Shovel.replacing(shovel(), Some(paused.clone()), false), paused);
}

#[test]
fn removed_filters_are_remembered_until_they_return() {
    let first = json!({"in": ["a", "b"], "remote_prefix": "p/"});
    let second = Bridge.replacing(with(first.clone(), &json!({"in": "a"})), Some(first.clone()), false);
    assert_eq!(second["removed_in"], json!(["p/b"]));
    let third = Bridge.replacing(first.clone(), Some(second.clone()), false);
    assert!(third["removed_in"].is_null());
    // Each removes the marker of the other's retained copy, and not its own.
    assert!(third["removed_out"] != second["removed_out"] && third["removed_out"][1].is_null());
    assert_eq!(Bridge.replacing(first, Some(third.clone()), true), third);
}

#[test]
fn a_key_among_the_certificates_is_not_displayed() {
    let [key, certificate] =
        ["EC PRIVATE KEY", "CERTIFICATE"].map(|it| format!("-----BEGIN {it}-----\nAA\n-----END {it}-----\n"));
    let tls = json!({"ca": format!("{certificate}{key}"), "certificate": format!("{key}{certificate}"), "key": key});
    let shown = Bridge.without_secrets(Bridge.replacing(json!({"tls": tls}), None, false));
    assert_eq!(shown["tls"], json!({"ca": certificate, "certificate": certificate}));
}
