//! JSON text of bounded size, with fields in the schema's order and with exact 64-bit numbers.

use std::io::{self, Write};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::Serialize;

use crate::Result;

const BYTES_MAX: usize = 8 << 20;

#[derive(Default)]
pub(crate) struct Json(Vec<u8>);

impl Write for Json {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > BYTES_MAX {
            return Err(io::Error::other(format!("the JSON is larger than {} MiB", BYTES_MAX >> 20)));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Json {
    pub(crate) fn finish(self) -> Result<String> {
        Ok(String::from_utf8(self.0)?)
    }

    pub(crate) fn raw(&mut self, text: &str) -> Result<()> {
        Ok(self.write_all(text.as_bytes())?)
    }

    pub(crate) fn value(&mut self, value: impl Serialize) -> Result<()> {
        Ok(serde_json::to_writer(self, &value)?)
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<()> {
        self.value(BASE64.encode(bytes))
    }

    /// JSON has no NaN or infinity, so they become strings.
    pub(crate) fn float(&mut self, number: impl Serialize + Into<f64> + Copy) -> Result<()> {
        if number.into().is_finite() { self.value(number) } else { self.value(number.into().to_string()) }
    }

    pub(crate) fn key(&mut self, name: &str) -> Result<&mut Self> {
        self.value(name)?;
        self.raw(":")?;
        Ok(self)
    }

    /// An array or an object, depending on the brackets.
    pub(crate) fn list<T>(
        &mut self,
        [open, close]: [&str; 2],
        items: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> Result<()>,
    ) -> Result<()> {
        self.raw(open)?;
        for (index, item) in items.into_iter().enumerate() {
            self.raw(if index == 0 { "" } else { "," })?;
            write(self, item)?;
        }
        self.raw(close)
    }
}

pub(crate) const ARRAY: [&str; 2] = ["[", "]"];
pub(crate) const OBJECT: [&str; 2] = ["{", "}"];

/// Nanoseconds since 1970 in RFC 3339, for the years 1970 to 9999.
pub(crate) fn time(nanos: i128) -> Option<String> {
    const YEAR_10000: u64 = 253_402_300_800;
    let seconds = u64::try_from(nanos.div_euclid(1_000_000_000)).ok().filter(|it| *it < YEAR_10000)?;
    let fraction = u32::try_from(nanos % 1_000_000_000).ok()?;
    let format = if fraction.is_multiple_of(1_000_000) {
        humantime::format_rfc3339_millis
    } else {
        humantime::format_rfc3339_nanos
    };
    Some(format(SystemTime::UNIX_EPOCH + Duration::new(seconds, fraction)).to_string())
}
