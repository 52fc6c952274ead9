use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;

use crate::{Bucket, Client, Credentials, Location};

/// The server's side of a request whose head has been read.
struct Exchange {
    stream: BufReader<TcpStream>,
    body_bytes: u64,
}

impl Exchange {
    fn accept(stream: TcpStream) -> io::Result<Self> {
        let (mut stream, mut line, mut body_bytes) = (BufReader::new(stream), String::new(), 0);
        while stream.read_line(&mut line)? > "\r\n".len() {
            body_bytes =
                line.strip_prefix("content-length: ").map_or(body_bytes, |it| it.trim().parse().unwrap());
            line.clear();
        }
        Ok(Self { stream, body_bytes })
    }

    fn read_body(&mut self) -> io::Result<u64> {
        io::copy(&mut (&mut self.stream).take(std::mem::take(&mut self.body_bytes)), &mut io::sink())
    }

    /// Read the body, and begin the response.
    fn respond(mut self, status_and_headers: &str, body: &str) -> io::Result<TcpStream> {
        self.read_body()?;
        let mut stream = self.stream.into_inner();
        write!(stream, "HTTP/1.1 {status_and_headers}\r\nconnection: close\r\n\r\n{body}")?;
        Ok(stream)
    }
}

/// A client of a server on loopback.
fn bucket<T>(
    scheme: &str,
    timeout: &str,
    serve: impl Fn(Exchange) -> io::Result<T> + Send + 'static,
) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        listener.incoming().for_each(|it| drop(it.and_then(Exchange::accept).and_then(&serve)))
    });
    let keys =
        if scheme == "s3" { ["access_key_id", "secret_access_key"] } else { ["account_name", "account_key"] };
    let options = [(keys[0], "name"), (keys[1], "AAAA"), ("endpoint", &endpoint), ("timeout", timeout)];
    let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let location = Location::new(&format!("{scheme}://acme"), options, Credentials::Static).unwrap();
    Client::start(Arc::new(location), 1, || ()).unwrap()
}

fn followed_by_60_mb(head: &'static str) -> Client {
    bucket("s3", "30s", move |it| {
        io::copy(&mut io::repeat(b'x').take(60_000_000), &mut it.respond(head, "")?)
    })
}

#[track_caller]
fn assert_fails<T>(outcome: Result<T, crate::Error>, expected: &str) {
    let error = outcome.map(drop).expect_err(expected).to_string();
    assert!(error.contains(expected), "{expected}: {error}");
}

#[test]
fn a_response_is_read_only_up_to_its_limit() {
    for (head, expected) in [
        ("200 OK", "longer than 16777216 bytes"),
        ("200 OK\r\ncontent-length: 9000000000000000000", "longer than 16777216 bytes"),
        ("403 Forbidden\r\ncontent-length: 9000000000000000000", "403 Forbidden: xxx"),
    ] {
        let client = followed_by_60_mb(head);
        assert_fails(client.block_on(client.list("a").try_concat()), expected);
    }
    let client =
        followed_by_60_mb("206 Partial Content\r\ncontent-range: bytes 2-4/9\r\ncontent-length: 60000000");
    assert_fails(client.block_on(client.get("a", 2..5)), "longer than 3 bytes");
    let client = followed_by_60_mb("403 Forbidden");
    assert_fails(client.block_on(client.get("a", 2..5)), "403 Forbidden: xxx");
}

#[test]
fn a_batch_may_report_only_its_own_objects() {
    let s3 = |entry| ("s3", "200 OK", format!("<DeleteResult>{entry}</DeleteResult>"));
    let azure = |id| {
        let part = format!("--b\r\nContent-ID: {id}\r\n\r\nHTTP/1.1 404 Not Found\r\n\r\n\r\n--b--\r\n");
        ("az", "202 Accepted\r\ncontent-type: multipart/mixed; boundary=b", part)
    };
    for ((scheme, head, body), expected) in [
        (s3("<Deleted><Key>Error</Key></Deleted>"), None),
        (s3("<Error><Key>Error</Key><Code>Denied</Code><Message>No.</Message></Error>"), Some("Denied: No.")),
        (s3("<Error><Key>other</Key><Code>Denied</Code><Message>No.</Message></Error>"), Some("Denied: No.")),
        (
            s3("<s3:Error><Key>other</Key><Code>Denied</Code><Message>No.</Message></s3:Error>"),
            Some("Denied"),
        ),
        (azure(0), None),
        (azure(1), Some("not in the request")),
    ] {
        let client = bucket(scheme, "30s", move |it| it.respond(head, &body));
        let outcome = client.block_on(client.delete(vec!["Error".to_owned()]));
        match expected {
            Some(expected) => assert_fails(outcome, expected),
            None => outcome.unwrap(),
        }
    }
}

#[test]
fn an_upload_may_take_longer_than_the_timeout() {
    let client = bucket("s3", "2s", |it| {
        thread::sleep(Duration::from_secs(3));
        it.respond("200 OK\r\netag: 1", "")
    });
    // This is more than the sockets' buffers hold.
    client.block_on(client.put("a", vec![Bytes::from(vec![0; 1 << 20]); 48])).unwrap();
}

#[test]
fn a_download_may_take_longer_than_the_timeout() {
    let client = bucket("s3", "2s", |it| {
        let mut stream =
            it.respond("206 Partial Content\r\ncontent-range: bytes 0-29/30\r\ncontent-length: 30", "")?;
        (0..30).try_for_each(|_| {
            thread::sleep(Duration::from_millis(100));
            stream.write_all(b"x")
        })
    });
    assert_eq!(client.block_on(client.get("a", 0..30)).unwrap(), "x".repeat(30));
}

#[test]
fn a_silent_server_times_out() {
    let until_closed = |stream: &mut dyn Read| io::copy(stream, &mut io::sink());
    let client = bucket("s3", "100ms", move |mut it| until_closed(&mut it.stream));
    for length in [0, 1, 8 << 20] {
        assert_fails(client.block_on(client.create("a", vec![0; length].into())), "sent nothing for 100ms");
    }
    let client = bucket("s3", "100ms", move |it| {
        until_closed(
            &mut it.respond("206 Partial Content\r\ncontent-range: bytes 0-1/2\r\ncontent-length: 2", "x")?,
        )
    });
    assert_fails(client.block_on(client.get("a", 0..2)), "sent nothing for 100ms");
}

#[test]
fn an_upload_that_a_proxy_holds_gets_more_time() {
    let client = bucket("s3", "500ms", |mut it| {
        it.read_body()?;
        thread::sleep(Duration::from_secs(1));
        it.respond("200 OK\r\netag: 1", "")
    });
    client.block_on(client.put("a", vec![vec![0; 1 << 20].into()])).unwrap();
}

#[test]
fn an_abandoned_upload_cancels_its_parts() {
    let client = bucket("s3", "30s", |mut it| match it.body_bytes {
        0 => it.respond("200 OK", "<R><UploadId>1</UploadId></R>").map(drop),
        _ => io::copy(&mut it.stream, &mut io::sink()).map(drop),
    });
    let mut upload = client.block_on(client.upload("a")).unwrap();
    let part = upload.part(vec!["x".into()]);
    drop(upload);
    assert_fails(client.block_on(part), "cancelled");
}

#[test]
fn a_web_page_is_no_success() {
    let client = bucket("s3", "30s", |it| {
        it.respond("200 OK\r\netag: 1", "\n<!DOCTYPE html><html><p>Log in</p></html>")
    });
    assert_fails(client.block_on(client.list("a").try_concat()), "a web page");
    assert_fails(client.block_on(client.put("a", vec!["x".into()])), "a web page");
}
