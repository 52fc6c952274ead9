//! Users and topic permissions as requests and definitions files describe them.

use security::acl::WILDCARD;
use security::sasl::ImportedHash;
use security::{Principal, TopicPermission};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::input::short;
use crate::{Error, Result};

/// The `password_hash` of a user that has a password. It is not Base64, so RabbitMQ refuses it instead of replacing a password with it.
pub(crate) const HIDDEN_HASH: &str = "(hidden)";
const PASSWORD_BYTES_MAX: usize = 1024;
const PATTERN_BYTES_MAX: usize = 2048;

/// The fields are untyped, because a type error of the parser would quote a password.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct UserInput {
    password: Json,
    password_hash: Json,
    tags: Json,
    pub(crate) limits: Json,
}

pub(crate) enum Password {
    Plain(String),
    Hashed(ImportedHash),
}

impl Password {
    pub(crate) fn hashed(text: &str) -> Result<Self> {
        ImportedHash::parse(text).map(Self::Hashed).map_err(Error::bad_request)
    }
}

/// Fail unless ACLs can name exactly this user.
pub(crate) fn check_name(name: &str) -> Result<()> {
    if ["", WILDCARD, Principal::ANONYMOUS.name()].contains(&name) {
        return Err(Error::bad_request(format!("the user name '{name}' is reserved")));
    }
    short("the user name", name).map(drop)
}

impl UserInput {
    /// Whether it comes from an export of Millrace, which has no passwords.
    pub(crate) fn has_hidden_password(&self) -> bool {
        self.password_hash == HIDDEN_HASH && self.password.is_null()
    }

    /// `None` if it has neither field. The length of a hash identifies its algorithm.
    pub(crate) fn password(&self) -> Result<Option<Password>> {
        let [password, hash] = [&self.password, &self.password_hash].map(|field| match field {
            Json::Null => Ok(None),
            Json::String(text) if text.len() <= PASSWORD_BYTES_MAX => Ok(Some(&**text)),
            _ => Err(Error::bad_request(format!(
                "a password or hash is a string of at most {PASSWORD_BYTES_MAX} bytes"
            ))),
        });
        match (password?, hash?) {
            (None, None) | (None | Some(""), Some(HIDDEN_HASH)) => Ok(None),
            (None | Some(""), hash) => Password::hashed(hash.unwrap_or_default().trim()).map(Some),
            (Some(password), None | Some("" | HIDDEN_HASH)) => Ok(Some(Password::Plain(password.to_owned()))),
            _ => Err(Error::bad_request("give either password or password_hash")),
        }
    }

    pub(crate) fn tags(&self) -> Result<Vec<&str>> {
        let texts = match &self.tags {
            Json::Null => Some(Vec::new()),
            Json::Array(items) => {
                items.iter().map(|it| it.as_str().filter(|tag| !tag.contains(','))).collect()
            }
            other => other
                .as_str()
                .filter(|text| text.len() <= 255)
                .map(|text| text.split(',').map(str::trim).collect()),
        };
        let mut tags =
            texts.ok_or_else(|| Error::bad_request("tags must be a list of words or a short string"))?;
        tags.retain(|tag| !tag.is_empty());
        short("the list of tags", &tags.join(","))?;
        Ok(tags)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct TopicInput {
    exchange: String,
    write: String,
    read: String,
}

impl TopicInput {
    /// The permission, and why one of its patterns is invalid and so matches nothing.
    pub(crate) fn permission(&self, user: &str, vhost: &str) -> Result<(TopicPermission, Option<String>)> {
        short("the exchange name", &self.exchange)?;
        short("the virtual host name", vhost)?;
        if self.write.len().max(self.read.len()) > PATTERN_BYTES_MAX {
            return Err(Error::bad_request(format!("a pattern is longer than {PATTERN_BYTES_MAX} bytes")));
        }
        let permission =
            TopicPermission::new(user, vhost, &self.exchange, [self.write.clone(), self.read.clone()]);
        let problem = [("write", &permission.write), ("read", &permission.read)].into_iter().find_map(
            |(right, pattern)| Some(format!("the {right} pattern is invalid: {}", pattern.problem()?)),
        );
        Ok((permission, problem))
    }
}
