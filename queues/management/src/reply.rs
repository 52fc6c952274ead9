//! Responses and errors, with RabbitMQ's status codes.

use std::fmt::Display;

use admin::http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use admin::http::{HeaderValue, Response, StatusCode};
use serde_json::{Value as Json, json};
use topology::ErrorKind;

pub(crate) type Reply = Response<Vec<u8>>;

/// The result of a request or of a step in it.
pub type Result<T> = std::result::Result<T, Error>;

/// RabbitMQ spells a failed login with a z, and a missing permission with an s.
const LOGIN_FAILED: &str = "not_authorized";
/// Reasons may quote the request.
const REASON_BYTES_MAX: usize = 2048;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// The status of the response.
    pub status: StatusCode,
    name: &'static str,
    /// The text for the user.
    pub reason: String,
}

impl Error {
    pub(crate) fn new(status: StatusCode, name: &'static str, reason: impl Display) -> Self {
        let mut reason = reason.to_string();
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        Self { status, name, reason }
    }

    /// The request is malformed, or conflicts with what exists.
    pub fn bad_request(reason: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", reason)
    }

    /// The credentials are missing or wrong.
    #[must_use]
    pub fn login_failed() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, LOGIN_FAILED, "Not_Authorized")
    }

    /// The user lacks a permission.
    pub fn denied(reason: impl Display) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "not_authorised", reason)
    }

    /// The path names nothing.
    #[must_use]
    pub fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "Object Not Found", "Not Found")
    }

    /// The cluster cannot respond now.
    pub fn unavailable(reason: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", reason)
    }

    pub(crate) fn not_implemented(reason: &str) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, "not_implemented", reason)
    }

    pub(crate) fn into_reply(self) -> Reply {
        let mut reply = with_status(self.status, &json!({"error": self.name, "reason": self.reason}));
        if self.name == LOGIN_FAILED {
            let challenge = HeaderValue::from_static(r#"Basic realm="Millrace", charset="UTF-8""#);
            reply.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
        reply
    }
}

impl From<topology::Error> for Error {
    fn from(error: topology::Error) -> Self {
        match error.kind {
            ErrorKind::AccessRefused => Self::denied(error),
            ErrorKind::NotFound => Self::new(StatusCode::NOT_FOUND, "not_found", error),
            ErrorKind::Unavailable => Self::unavailable(error),
            _ => Self::bad_request(error),
        }
    }
}

pub(crate) fn empty(status: StatusCode) -> Reply {
    let mut reply = Reply::default();
    *reply.status_mut() = status;
    for (name, value) in [
        ("cache-control", "no-store"),
        ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
        ("x-content-type-options", "nosniff"),
    ] {
        reply.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    reply
}

pub(crate) fn no_content() -> Reply {
    empty(StatusCode::NO_CONTENT)
}

pub(crate) fn created(is_new: bool) -> Reply {
    if is_new { empty(StatusCode::CREATED) } else { no_content() }
}

pub(crate) fn encoded(json: Vec<u8>) -> Reply {
    let mut reply = empty(StatusCode::OK).map(|_| json);
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    reply
}

pub(crate) fn with_status(status: StatusCode, json: &Json) -> Reply {
    let mut reply = encoded(json.to_string().into_bytes());
    *reply.status_mut() = status;
    reply
}
