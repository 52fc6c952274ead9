//! The HTTP request that opens a WebSocket. Any path is accepted, because clients differ in their default.

use base64::prelude::{BASE64_STANDARD, Engine};
use httparse::{EMPTY_HEADER, Request, Status};
use sha1::{Digest, Sha1};

const REQUEST_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 100;
/// From section 1.3 of RFC 6455.
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// In order of preference.
const SUBPROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];

const BAD_REQUEST: &str = "400 Bad Request";

pub(super) struct Accepted {
    digest: String,
    subprotocol: Option<&'static str>,
}

pub(super) struct Refusal {
    status: &'static str,
    pub(super) text: &'static str,
}

/// Take the request off `input` and decide on it, or return `None` if it is incomplete.
pub(super) fn answer(
    input: &mut &[u8],
    note_origin: &mut dyn FnMut(&str, &str),
) -> Option<Result<Accepted, Refusal>> {
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut request = Request::new(&mut headers);
    Some(match request.parse(&input[..input.len().min(REQUEST_BYTES_MAX)]) {
        Ok(Status::Complete(bytes)) => {
            *input = &input[bytes..];
            check(&request, note_origin)
        }
        Ok(Status::Partial) if input.len() < REQUEST_BYTES_MAX => return None,
        Ok(Status::Partial) | Err(httparse::Error::TooManyHeaders) => Err(Refusal {
            status: "431 Request Header Fields Too Large",
            text: "the HTTP request is too large",
        }),
        Err(_) => Err(Refusal { status: BAD_REQUEST, text: "the HTTP request is malformed" }),
    })
}

fn check(request: &Request<'_, '_>, note_origin: &mut dyn FnMut(&str, &str)) -> Result<Accepted, Refusal> {
    let values = |name: &'static str| {
        let named = request.headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name));
        named.map(|header| str::from_utf8(header.value).unwrap_or("invalid"))
    };
    let tokens = |name| values(name).flat_map(|value| value.split(',')).map(str::trim);
    let has = |name, wanted| tokens(name).any(|token| token.eq_ignore_ascii_case(wanted));
    let require = |holds: bool, status, text| holds.then_some(()).ok_or(Refusal { status, text });

    let is_upgrade = (request.method, request.version) == (Some("GET"), Some(1))
        && has("Upgrade", "websocket")
        && has("Connection", "upgrade")
        && has("Sec-WebSocket-Version", "13");
    require(is_upgrade, "426 Upgrade Required", "this port serves MQTT, over TCP or WebSocket version 13")?;
    let key = values("Sec-WebSocket-Key").next().unwrap_or_default();
    let is_valid = BASE64_STANDARD.decode(key).is_ok_and(|nonce| nonce.len() == 16);
    require(is_valid, BAD_REQUEST, "Sec-WebSocket-Key must be 16 bytes in base64")?;
    let offered = || tokens("Sec-WebSocket-Protocol");
    let subprotocol = SUBPROTOCOLS.into_iter().find(|name| offered().any(|token| token == *name));
    require(
        subprotocol.is_some() || offered().next().is_none(),
        BAD_REQUEST,
        "the WebSocket subprotocol must be mqtt",
    )?;
    let host = values("Host").next().unwrap_or_default();
    values("Origin").for_each(|origin| note_origin(origin, host));
    let digest = Sha1::new().chain_update(key).chain_update(KEY_SUFFIX).finalize();
    Ok(Accepted { digest: BASE64_STANDARD.encode(digest), subprotocol })
}

pub(super) fn response(answer: &Result<Accepted, Refusal>) -> String {
    match answer {
        Ok(Accepted { digest, subprotocol }) => format!(
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Accept: {digest}\r\n{}\r\n",
            subprotocol.map(|name| format!("Sec-WebSocket-Protocol: {name}\r\n")).unwrap_or_default()
        ),
        Err(Refusal { status, text }) => format!(
            "HTTP/1.1 {status}\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nConnection: close\r\n\
             Content-Type: text/plain\r\nContent-Length: {}\r\n\r\n{text}\n",
            text.len() + 1
        ),
    }
}
