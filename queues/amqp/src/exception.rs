//! Errors that close a channel or a connection.

use std::fmt;

macro_rules! codes {
    ($($variant:ident = $number:literal $name:literal,)+) => {
        /// A reply code of `channel.close` or `connection.close`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Code {
            $(#[doc = concat!("`", $name, "`")] $variant = $number,)+
        }

        impl Code {
            const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// The code with this number, or `InternalError`.
            #[must_use]
            pub const fn from_number(number: u16) -> Self {
                match number {
                    $($number => Self::$variant,)+
                    _ => Self::InternalError,
                }
            }
        }
    };
}

codes! {
    ConnectionForced = 320 "CONNECTION_FORCED",
    AccessRefused = 403 "ACCESS_REFUSED",
    NotFound = 404 "NOT_FOUND",
    ResourceLocked = 405 "RESOURCE_LOCKED",
    PreconditionFailed = 406 "PRECONDITION_FAILED",
    FrameError = 501 "FRAME_ERROR",
    SyntaxError = 502 "SYNTAX_ERROR",
    CommandInvalid = 503 "COMMAND_INVALID",
    ChannelError = 504 "CHANNEL_ERROR",
    UnexpectedFrame = 505 "UNEXPECTED_FRAME",
    ResourceError = 506 "RESOURCE_ERROR",
    NotAllowed = 530 "NOT_ALLOWED",
    NotImplemented = 540 "NOT_IMPLEMENTED",
    InternalError = 541 "INTERNAL_ERROR",
}

impl Code {
    /// An exception with this code.
    #[cold]
    pub fn because(self, text: impl Into<String>) -> Exception {
        Exception { code: self, text: text.into(), method: (0, 0) }
    }

    /// Whether it closes the connection even if it occurs on a channel.
    #[must_use]
    pub const fn closes_connection(self) -> bool {
        self as u16 / 100 != 4
    }
}

/// Why the server closes a channel or a connection. It displays as the reply text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Exception {
    /// The reply code.
    pub code: Code,
    /// The explanation, without the name of the code.
    pub text: String,
    /// The class id and method id of the method that failed, or zeros.
    pub method: (u16, u16),
}

impl Exception {
    /// Name the method that failed, unless one is named already.
    pub(crate) fn during(mut self, method: (u16, u16)) -> Self {
        if self.method == (0, 0) {
            self.method = method;
        }
        self
    }
}

impl fmt::Display for Exception {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{} - {}", self.code.name(), self.text);
        if text.len() <= usize::from(u8::MAX) {
            return formatter.write_str(&text);
        }
        let start = (0..=252).rev().find_map(|end| text.get(..end)).unwrap_or_default();
        write!(formatter, "{start}...")
    }
}
