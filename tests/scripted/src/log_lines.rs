//! Proves that the log says what an operator has to know, once and with what helps, and that clients cannot fill it.

use std::cell::RefCell;
use std::io;
use std::sync::Once;
use std::time::Duration;

use runtime::{Clock, Effects};

use crate::codes::KAFKA_STORAGE_ERROR;
use crate::harness::{Broker, Client, in_world};
use crate::records::{create_topic, produce};

thread_local! {
    /// What this thread logs; a world runs on one.
    static LOGGED: RefCell<Option<Vec<u8>>> = const { RefCell::new(None) };
}

struct Logged;

impl io::Write for Logged {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LOGGED.with_borrow_mut(|logged| logged.iter_mut().for_each(|logged| logged.extend_from_slice(line)));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Keep the lines of this thread from here on.
pub(crate) fn listen() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| tracing_subscriber::fmt().with_ansi(false).with_writer(|| Logged).init());
    // What other tests came by in the midst of that may have been taken for lines that nobody wants.
    tracing::callsite::rebuild_interest_cache();
    LOGGED.set(Some(Vec::new()));
}

/// The lines since the last call in which `words` are.
pub(crate) fn logged(words: &str) -> Vec<String> {
    let text = String::from_utf8(LOGGED.replace(Some(Vec::new())).expect("it listens")).expect("it is text");
    text.lines().filter(|line| line.contains(words)).map(str::to_owned).collect()
}

#[test]
fn a_short_disk_is_told_once_with_what_helps() {
    listen();
    in_world(340, async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 4).await;
        let clock = world.clock();
        let disk = world.disk("broker");
        for _ in 0..2 {
            disk.set_capacity(Some(1 << 20));
            for _ in 0..5 {
                clock.sleep_until(clock.now() + Duration::from_secs(2)).await;
                let refused = produce(&mut client, "t", &[0, 1, 2, 3], -1, "value").await;
                assert_eq!(refused, Some(vec![(KAFKA_STORAGE_ERROR, -1); 4]));
            }
            let lines = logged("little disk space");
            assert_eq!(lines.len(), 1, "{lines:#?}");
            for word in
                ["WARN", "/data", "delete topics", "retention.ms", "add space", "millrace.disk.reserve.bytes"]
            {
                assert!(lines[0].contains(word), "`{word}` is not in: {}", lines[0]);
            }
            disk.set_capacity(None);
            clock.sleep_until(clock.now() + Duration::from_secs(5)).await;
        }
        broker.stop().await;
    });
}

#[test]
fn other_protocols_are_told_with_their_peer_at_a_bounded_rate() {
    listen();
    in_world(341, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let node = world.node("client");
        let send = async |bytes: &[u8]| {
            let mut client = Client::connect(&node, broker.address).await;
            client.send_raw(bytes).await.expect("the broker is there");
            assert_eq!(client.frame().await, None);
        };
        for (hello, name) in [
            (&b"\x16\x03\x01\x02\x00\x01\x00"[..], "a TLS handshake"),
            (b"GET / HTTP/1.1\r\n\r\n", "an HTTP request"),
        ] {
            send(hello).await;
            let lines = logged(name);
            assert_eq!(lines.len(), 1, "{lines:#?}");
            assert!(lines[0].contains(&format!("peer={}:", node.net().ip())), "{}", lines[0]);
        }
        for _ in 0..600 {
            send(b"GET / HTTP/1.1\r\n\r\n").await;
        }
        assert_eq!(logged("an HTTP request").len(), 498, "500 in ten seconds");
        let clock = world.clock();
        clock.sleep_until(clock.now() + Duration::from_secs(11)).await;
        send(b"GET / HTTP/1.1\r\n\r\n").await;
        let lines = logged("an HTTP request");
        assert!(lines.len() == 1 && lines[0].contains("left_out=102"), "{lines:?}");
        broker.stop().await;
    });
}
