//! The name under which a client is known.

use std::fmt;
use std::sync::Arc;

/// A user. ACLs and logs write it as `User:NAME`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Principal(Option<Arc<str>>);

impl Principal {
    /// A client that has not authenticated.
    pub const ANONYMOUS: Self = Self(None);

    /// The user with this name.
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self((name != Self::ANONYMOUS.name()).then(|| name.into()))
    }

    /// The name without `User:`.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.as_deref().unwrap_or("ANONYMOUS")
    }

    /// Whether `text`, such as `User:alice`, names this principal.
    #[must_use]
    pub fn is(&self, text: &str) -> bool {
        text.strip_prefix("User:") == Some(self.name())
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "User:{}", self.name())
    }
}
