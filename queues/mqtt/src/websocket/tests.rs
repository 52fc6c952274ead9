use crate::server::Request;
use crate::testing::{Harness, UPGRADE, frame};

const CONNECT: &[u8] = b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01c";

#[test]
fn input_may_be_split_anywhere() {
    let frames = [
        frame(0x02, &CONNECT[..5]),
        frame(0x89, b"hi"),
        frame(0x80, &CONNECT[5..]),
        frame(0x82, &[0xE0, 0]),
        frame(0x88, &[]),
    ];
    let input = [UPGRADE.as_bytes(), &frames.concat()].concat();
    for size in 1..=input.len() {
        let mut it = Harness::default();
        input.chunks(size).for_each(|chunk| it.feed(chunk));
        it.complete();
        assert_eq!(it.host.origin.take().unwrap(), ["http://h", "h"]);
        let ending = b"s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n\x8a\x02hi\x82\x04\x20\x02\0\0\x88\x02\x03\xe8";
        assert!(it.output().ends_with(ending) && it.output().is_empty());
        assert!(matches!(it.host.request, Some(Request::Close { sends_will: false, .. })));
    }
}

#[test]
fn every_input_that_ends_the_connection_counts_as_leaving() {
    let split = [frame(0x82, &[0xC0, 0, 0xE0]), frame(0x82, &[0])].concat();
    for last in [frame(0x82, &[0xE0, 0]), split, frame(0x88, &[]), frame(0x82, CONNECT), frame(0x81, &[])] {
        let mut it = Harness::default();
        it.feed(&[UPGRADE.as_bytes(), &frame(0x82, CONNECT)].concat());
        it.complete();
        assert!(!it.connection.is_leaving());
        it.feed(&last);
        assert!(it.connection.is_leaving(), "{last:?}");
    }
}

#[test]
fn invalid_upgrades_get_an_http_error() {
    let long = "x".repeat(20_000);
    let changes = [
        ("WebSocket\r", "h2c\r", 426),
        (": 13", ": 8", 426),
        ("dGhl", "", 400),
        ("mqtt", "chat", 400),
        ("HTTP", "FTP", 400),
        ("/mqtt", &long, 431),
    ];
    for (old, new, status) in changes {
        let mut it = Harness::default();
        it.feed(UPGRADE.replace(old, new).as_bytes());
        assert!(it.output().starts_with(format!("HTTP/1.1 {status} ").as_bytes()), "{old}");
        assert!(it.connection.is_finished());
    }
}

#[test]
fn invalid_frames_close_the_connection() {
    let unfinished = frame(0x02, &[]).repeat(2);
    for bad in [
        vec![0x82, 0],
        frame(0xC2, &[]),
        frame(0x80, &[]),
        frame(0x09, &[]),
        frame(0x89, &[0; 126]),
        unfinished,
    ] {
        let mut it = Harness::default();
        it.feed(&[UPGRADE.as_bytes(), &bad].concat());
        assert!(it.output().ends_with(b"\x88\x02\x03\xea") && it.connection.is_finished(), "{bad:?}");
    }
}

#[test]
fn announced_frame_size_holds_no_memory() {
    let mut it = Harness::default();
    it.feed(&[UPGRADE.as_bytes(), b"\x82\xff\x7f\0\0\0\0\0\0\0\0\0\0\0", CONNECT].concat());
    it.complete();
    assert!(it.connection.is_open() && it.input.is_empty() && it.connection.held_bytes() == 0);
}
