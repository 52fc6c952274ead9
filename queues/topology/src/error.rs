//! Errors with RabbitMQ's reply codes and texts.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a change, a lookup or a publish was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("{text}")]
pub struct Error {
    /// The class of the error.
    pub kind: ErrorKind,
    /// The explanation for the client, without the name of the class.
    pub text: String,
}

/// The class of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorKind {
    /// The name is reserved, or the exchange is internal.
    AccessRefused,
    /// The virtual host, exchange or queue does not exist.
    NotFound,
    /// The queue is exclusive to another connection.
    ResourceLocked,
    /// An argument is invalid or differs from the existing definition.
    PreconditionFailed,
    /// A limit was reached.
    ResourceError,
    /// The cluster did not respond in time. A change may still take effect.
    Unavailable,
}

impl ErrorKind {
    /// The AMQP reply code.
    #[must_use]
    pub const fn code(self) -> u16 {
        match self {
            Self::AccessRefused => 403,
            Self::NotFound => 404,
            Self::ResourceLocked => 405,
            Self::PreconditionFailed => 406,
            Self::ResourceError => 506,
            Self::Unavailable => 541,
        }
    }

    /// The name of that code.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::AccessRefused => "ACCESS_REFUSED",
            Self::NotFound => "NOT_FOUND",
            Self::ResourceLocked => "RESOURCE_LOCKED",
            Self::PreconditionFailed => "PRECONDITION_FAILED",
            Self::ResourceError => "RESOURCE_ERROR",
            Self::Unavailable => "INTERNAL_ERROR",
        }
    }
}

impl Error {
    /// An error with any text.
    pub fn new(kind: ErrorKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into() }
    }

    /// The queue does not exist.
    #[must_use]
    pub fn no_queue(vhost: &str, name: &str) -> Self {
        Self::new(ErrorKind::NotFound, format!("no {}", Resource::queue(vhost, name)))
    }

    /// The exchange does not exist.
    #[must_use]
    pub fn no_exchange(vhost: &str, name: &str) -> Self {
        Self::new(ErrorKind::NotFound, format!("no {}", Resource::exchange(vhost, name)))
    }

    /// The queue has another exclusive owner than the client expects.
    #[must_use]
    pub fn locked(vhost: &str, name: &str) -> Self {
        let text = format!(
            "cannot obtain exclusive access to locked {}. It could be originally declared on another connection or the \
             exclusive property value does not match that of the original declaration.",
            Resource::queue(vhost, name)
        );
        Self::new(ErrorKind::ResourceLocked, text)
    }

    pub(crate) fn no_vhost(vhost: &str) -> Self {
        Self::new(ErrorKind::NotFound, format!("vhost {vhost} not found"))
    }

    pub(crate) fn precondition(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::PreconditionFailed, text)
    }

    pub(crate) fn refused(text: impl Into<String>) -> Self {
        Self::new(ErrorKind::AccessRefused, text)
    }
}

/// A queue or an exchange, as error texts name it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Resource<'a> {
    pub(crate) kind: &'static str,
    pub(crate) vhost: &'a str,
    pub(crate) name: &'a str,
}

impl<'a> Resource<'a> {
    pub(crate) const fn queue(vhost: &'a str, name: &'a str) -> Self {
        Self { kind: "queue", vhost, name }
    }

    pub(crate) const fn exchange(vhost: &'a str, name: &'a str) -> Self {
        Self { kind: "exchange", vhost, name }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} '{}' in vhost '{}'", self.kind, self.name, self.vhost)
    }
}
