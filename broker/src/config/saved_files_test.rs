//! Proves that a settings file as people write it gives the intended value, or a message that names the cause.

use super::*;

/// Read the bytes of a file, with `DATA=/srv` in the environment.
fn read(bytes: &[u8]) -> StaticSettings {
    let mut settings = StaticSettings::in_environment(Environment::of(&[("DATA", "/srv")]));
    settings.add_text("f", &decode_properties(bytes));
    settings
}

#[test]
fn files_give_the_intended_value() {
    const ALIAS: &[u8] = b"log.dirs=${e:DATA}/kafka\nconfig.providers=e\n\
        config.providers.e.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n";
    for (bytes, key, expected) in [
        (&b"\xef\xbb\xbf# Saved with a byte order mark\r\nnum.partitions=4\r\n"[..], "num.partitions", "4"),
        (b"# Lines end in CR alone\rnum.partitions=4\r", "num.partitions", "4"),
        (b"# Gr\xf6\xdfe\nbroker.rack=z\xfcrich\n", "broker.rack", "zürich"),
        (b"broker.rack=rack-\\ud83d\\ude00\n", "broker.rack", "rack-😀"),
        (b"broker.rack=rack#1\n", "broker.rack", "rack#1"),
        (b"config.providers=env\nlog.dirs=${env:DATA}/kafka\n", "log.dirs", "/srv/kafka"),
        (ALIAS, "log.dirs", "/srv/kafka"),
        (b"sasl.enabled.mechanisms=\nsasl.mechanism.inter.broker.protocol=\nnode.id=3", "node.id", "3"),
    ] {
        let settings = read(bytes);
        assert_eq!((settings.text(key), settings.warnings()), (expected, vec![]));
        assert_eq!(settings.build().unwrap().warnings(), [""; 0], "{key}={expected}");
    }
}

#[test]
fn text_that_is_taken_literally_gets_a_warning() {
    for (text, expected) in [
        ("log.dirs=/var/lib/millrace # the fast disk", "the comment is part of the value"),
        (
            "log.dirs=\"/var/lib/millrace\"",
            "the quotes are part of the value, which makes it a relative path",
        ),
        ("broker.rack='a'", "the quotes are part of the value"),
        ("log.dirs=/a,~/b", "~ is not expanded"),
        ("log.dirs=$HOME/data", "write ${env:NAME}"),
        ("broker.rack=${ZONE}", "write ${env:NAME}"),
    ] {
        let settings = read(text.as_bytes());
        let warning = settings.warnings().concat();
        assert!(warning.starts_with("f:1: ") && warning.contains(expected), "{text}: {warning}");
        assert!(settings.build().is_ok(), "{text}");
    }
    assert_eq!(read(b"log.dirs='/a'\nlog.dirs=/a").warnings(), [""; 0]);
    assert_eq!(read(b"").warnings(), ["f contains no settings"]);
}

#[test]
fn errors_name_the_cause() {
    for (text, expected) in [
        ("num.partitions=4 # four", "the comment is part of the value"),
        ("num.partitions=\"4\"", "the quotes are part of the value"),
        ("log.dirs=${env:MISSING}/kafka", "the environment variable MISSING is not set"),
        ("broker.rack=${file:/etc/zone:name}", "only ${env:NAME} is supported"),
        ("zookeeper.connect=localhost:2181", "of Kafka 3 and can be removed"),
        ("inter.broker.protocol.version=3.6", "of Kafka 3 and can be removed"),
        ("confluent.license.topic.replication.factor=1", "of Confluent Platform and can be removed"),
    ] {
        let error = read(text.as_bytes()).build().unwrap_err().to_string();
        assert!(error.starts_with("f:1: ") && error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn an_endless_file_is_refused() {
    let mut settings = StaticSettings::default();
    settings.add_file("/dev/zero".as_ref());
    assert!(settings.build().unwrap_err().message().contains("larger than"));
}
