//! Responses, errors, and JSON that JavaScript reads without loss.

use std::fmt::{self, Display};
use std::io::{self, Write};

use admin::http::{HeaderValue, Response, StatusCode};
use net::protocol::ErrorCode;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;
use serde_json::ser::{CompactFormatter, Formatter};

/// The result of a request or of a step in it.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Reasons may quote the request.
const REASON_BYTES_MAX: usize = 2048;
/// JavaScript's `Number.MAX_SAFE_INTEGER`.
const EXACT_MAX: u64 = (1 << 53) - 1;

const HEADERS: [(&str, &str); 7] = [
    ("cache-control", "no-store"),
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
         base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// A response with the console's security headers.
#[derive(Debug)]
pub struct Reply(pub(crate) Response<Vec<u8>>);

impl Reply {
    pub(crate) fn new(status: StatusCode, content_type: &str, body: Vec<u8>) -> Self {
        let mut response = Response::new(body);
        *response.status_mut() = status;
        for (name, value) in HEADERS {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        Self(response).with_header("content-type", content_type)
    }

    /// Status 200 with JSON. Integers that JavaScript would round are written as strings.
    pub fn json(value: &impl Serialize) -> Result<Self> {
        Self::json_with_capacity(value, 0)
    }

    /// The same for a large response whose size is roughly known.
    pub(crate) fn json_with_capacity(value: &impl Serialize, bytes: usize) -> Result<Self> {
        let mut serializer =
            serde_json::Serializer::with_formatter(Vec::with_capacity(bytes), ExactIntegers::default());
        value.serialize(&mut serializer).map_err(Error::internal)?;
        Ok(Self::new(StatusCode::OK, "application/json", serializer.into_inner()))
    }

    pub(crate) fn redirect(location: &str) -> Self {
        Self::new(StatusCode::SEE_OTHER, "text/plain", Vec::new()).with_header("location", location)
    }

    /// Set a header, unless the value has control characters.
    pub(crate) fn with_header(mut self, name: &'static str, value: &str) -> Self {
        if let Ok(value) = HeaderValue::try_from(value) {
            self.0.headers_mut().insert(name, value);
        }
        self
    }
}

#[derive(Default)]
struct ExactIntegers {
    /// An integer that is the key of a map already has its quotes.
    is_in_string: bool,
}

impl Formatter for ExactIntegers {
    fn begin_string<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.is_in_string = true;
        CompactFormatter.begin_string(writer)
    }

    fn end_string<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.is_in_string = false;
        CompactFormatter.end_string(writer)
    }

    fn write_i64<W: ?Sized + Write>(&mut self, writer: &mut W, value: i64) -> io::Result<()> {
        if self.is_in_string || value.unsigned_abs() <= EXACT_MAX {
            return CompactFormatter.write_i64(writer, value);
        }
        write!(writer, "\"{value}\"")
    }

    fn write_u64<W: ?Sized + Write>(&mut self, writer: &mut W, value: u64) -> io::Result<()> {
        if self.is_in_string || value <= EXACT_MAX {
            return CompactFormatter.write_u64(writer, value);
        }
        write!(writer, "\"{value}\"")
    }
}

/// An integer that a request may give as a number or as a string.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Int64(pub i64);

impl<'de> Deserialize<'de> for Int64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        let number = value.as_i64().or_else(|| value.as_str()?.parse().ok());
        number.map(Self).ok_or_else(|| serde::de::Error::custom("expected a 64-bit integer"))
    }
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// The status of the response.
    pub status: StatusCode,
    /// The text for the user.
    pub reason: String,
    /// Replaces the name of the status in the response.
    name: Option<&'static str>,
    header: Option<(&'static str, String)>,
}

impl Error {
    /// An error with any status.
    pub fn new(status: StatusCode, reason: impl Display) -> Self {
        let mut reason = reason.to_string();
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        Self { status, reason, name: None, header: None }
    }

    /// The request is malformed.
    pub fn bad_request(reason: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, reason)
    }

    /// The credentials are missing, wrong or expired.
    pub fn unauthorized(reason: impl Display) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, reason)
    }

    /// The user lacks a permission.
    pub fn forbidden(reason: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, reason)
    }

    /// The ACLs do not allow an action.
    #[must_use]
    pub fn denied(action: ::security::acl::Action<'_>) -> Self {
        let ::security::acl::Action { principal, operation, resource_type, name, .. } = action;
        Self::forbidden(format!(
            "the ACLs do not allow {operation} on {resource_type} {name} for {principal}"
        ))
    }

    /// The request names something that does not exist.
    pub fn not_found(reason: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, reason)
    }

    /// The current state does not permit the change.
    pub fn conflict(reason: impl Display) -> Self {
        Self::new(StatusCode::CONFLICT, reason)
    }

    /// The cluster cannot respond now.
    pub fn unavailable(reason: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, reason)
    }

    /// A fault in the console.
    pub fn internal(reason: impl Display) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, reason)
    }

    pub(crate) fn read_only() -> Self {
        let reason = "changes are disabled on this node by millrace.console.read.only";
        Self { name: Some("read_only"), ..Self::forbidden(reason) }
    }

    pub(crate) fn with_header(self, name: &'static str, value: &str) -> Self {
        Self { header: Some((name, value.to_owned())), ..self }
    }

    pub(crate) fn into_reply(self) -> Reply {
        let name = self.name.or(self.status.canonical_reason()).unwrap_or_default();
        let body = json!({"error": name.to_lowercase().replace(' ', "_"), "reason": self.reason});
        let reply = Reply::new(self.status, "application/json", body.to_string().into_bytes());
        match self.header {
            Some((name, value)) => reply.with_header(name, &value),
            None => reply,
        }
    }
}

impl Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.reason)
    }
}

impl std::error::Error for Error {}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        use client::Error::{Invalid, Refused, UnknownGroup, UnknownPartition, UnknownTopic};
        let status = match error {
            Invalid(_) => StatusCode::BAD_REQUEST,
            UnknownTopic(_) | UnknownPartition { .. } | UnknownGroup(_) => StatusCode::NOT_FOUND,
            Refused { code, .. } => status_of(code.try_into().unwrap_or(ErrorCode::UnknownServerError)),
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error)
    }
}

fn status_of(code: ErrorCode) -> StatusCode {
    use ErrorCode as Code;
    match code {
        Code::UnknownTopicOrPartition | Code::UnknownTopicId => StatusCode::NOT_FOUND,
        Code::TopicAlreadyExists
        | Code::NonEmptyGroup
        | Code::UnknownMemberId
        | Code::GroupSubscribedToTopic
        | Code::ReassignmentInProgress => StatusCode::CONFLICT,
        Code::ThrottlingQuotaExceeded => StatusCode::TOO_MANY_REQUESTS,
        Code::UnknownServerError => StatusCode::INTERNAL_SERVER_ERROR,
        _ if code.name().ends_with("_AUTHORIZATION_FAILED") => StatusCode::FORBIDDEN,
        _ if code.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
        _ if code.name().ends_with("_NOT_FOUND") => StatusCode::NOT_FOUND,
        _ => StatusCode::BAD_REQUEST,
    }
}

impl From<management::Error> for Error {
    fn from(error: management::Error) -> Self {
        // RabbitMQ reports a missing permission with 401, which here means that the session has ended.
        match error.status {
            StatusCode::UNAUTHORIZED => Self::forbidden(error.reason),
            status => Self::new(status, error.reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn large_integers_travel_as_strings() {
        let value = (EXACT_MAX, EXACT_MAX + 1, BTreeMap::from([(i64::MAX, i64::MIN)]));
        let body = String::from_utf8(Reply::json(&value).unwrap().0.into_body()).unwrap();
        assert_eq!(
            body,
            r#"[9007199254740991,"9007199254740992",{"9223372036854775807":"-9223372036854775808"}]"#
        );
        let read = |text| serde_json::from_str(text).ok().map(|Int64(number)| number);
        assert_eq!(["-1", r#""9223372036854775807""#, "1.5"].map(read), [Some(-1), Some(i64::MAX), None]);
    }
}
