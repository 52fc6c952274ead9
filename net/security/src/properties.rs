//! The security settings of one listener or client, and what can be wrong with them.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// A setting that cannot be used. The message names the setting or file and the cause, and never contains a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub(crate) String);

impl Error {
    pub(crate) fn at(place: impl fmt::Display, cause: impl fmt::Display) -> Self {
        Self(format!("{place}: {cause}"))
    }
}

/// Settings by name. `Debug` does not show their values.
#[derive(Clone, Default)]
pub struct Properties(BTreeMap<String, String>);

/// Stores and login files are far smaller.
const FILE_BYTES_MAX: u64 = 8 << 20;

impl Properties {
    /// The value of a setting, unless it is missing or empty.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// These settings, with `overrides` in place of their own values.
    pub(crate) fn with(&self, overrides: &Self) -> Self {
        self.iter().chain(overrides.iter()).collect()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter()
    }

    pub(crate) fn is_set_to_empty(&self, key: &str) -> bool {
        self.0.contains_key(key) && self.get(key).is_none()
    }

    pub(crate) fn list(&self, key: &str) -> impl Iterator<Item = &str> {
        self.get(key).unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    /// The file that a setting names: how errors refer to it, and its content.
    pub(crate) fn file(&self, key: &str) -> Result<Option<(String, Vec<u8>)>, Error> {
        let Some(path) = self.get(key) else { return Ok(None) };
        if path.contains("-----") {
            return Err(Error::at(key, "expected the path of a file, but found PEM text"));
        }
        let place = format!("{key} {path}");
        let content = read_limited(path.as_ref()).map_err(|error| Error::at(&place, error))?;
        Ok(Some((place, content)))
    }
}

pub(crate) fn read_limited(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("the file is larger than 8 MiB"));
    }
    Ok(content)
}

/// A later value replaces an earlier one.
impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Properties {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(settings: I) -> Self {
        Self(settings.into_iter().map(|(key, value)| (key.into(), value.into())).collect())
    }
}

impl fmt::Debug for Properties {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}
