//! Reads typed values out of validated text.

use std::time::Duration;

use storage::SealedRead;

use super::broker_definitions::RACK_AWARE_SELECTOR;
use super::cores;
use super::definition::{Definition, Scope};
use super::definitions::Definitions;
use super::layers::{Found, Layers};
use super::partition_shards::{self, PartitionShards};
use super::value::{self, Value};

/// Reads broker settings. Every key it is asked for is in the table with a fitting type; building the default
/// snapshot in a test asks for each of them.
pub(super) struct Reader<'a> {
    pub(super) layers: &'a Layers,
}

impl Reader<'_> {
    fn found(&self, key: &str) -> Option<(&'static Definition, Found<'_>)> {
        let definition =
            Definitions::find(Scope::Broker, key).expect("the reader asks for keys of the table only");
        self.layers.effective(definition).map(|found| (definition, found))
    }

    pub(super) fn i64(&self, key: &str) -> i64 {
        let (_, found) = self.found(key).expect("integers that are read have a default");
        integer(&found)
    }

    pub(super) fn i32(&self, key: &str) -> i32 {
        i32::try_from(self.i64(key)).expect("the table declares it as INT")
    }

    pub(super) fn u64(&self, key: &str) -> u64 {
        u64::try_from(self.i64(key)).expect("the table bounds it from below by 0")
    }

    pub(super) fn u32(&self, key: &str) -> u32 {
        u32::try_from(self.i64(key)).expect("the table declares it as INT of at least 0")
    }

    pub(super) fn usize(&self, key: &str) -> usize {
        usize::try_from(self.i64(key)).expect("the table bounds it from below by 0")
    }

    /// Negative is none.
    pub(super) fn optional_u64(&self, key: &str) -> Option<u64> {
        u64::try_from(self.i64(key)).ok()
    }

    pub(super) fn microseconds(&self, key: &str) -> Duration {
        Duration::from_micros(self.u64(key))
    }

    pub(super) fn milliseconds(&self, key: &str) -> Duration {
        Duration::from_millis(self.u64(key))
    }

    pub(super) fn seconds(&self, key: &str) -> Duration {
        Duration::from_secs(self.u64(key))
    }

    pub(super) fn minutes(&self, key: &str) -> Duration {
        Duration::from_secs(self.u64(key) * 60)
    }

    /// Negative is none.
    pub(super) fn optional_milliseconds(&self, key: &str) -> Option<Duration> {
        u64::try_from(self.i64(key)).ok().map(Duration::from_millis)
    }

    /// The whole number below a floating-point number; the largest there is for what is larger.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is to end at the bounds")]
    pub(super) fn whole(&self, key: &str) -> u64 {
        let number = self.optional_text(key).and_then(|text| text.parse::<f64>().ok());
        number.expect("floating-point numbers that are read have a default") as u64
    }

    pub(super) fn boolean(&self, key: &str) -> bool {
        self.optional_text(key).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    pub(super) fn optional_text(&self, key: &str) -> Option<String> {
        self.found(key).map(|(_, found)| found.text.trim().to_owned())
    }

    /// The address of a listener, unless it is disabled.
    pub(super) fn listen_address(&self, key: &str) -> Option<String> {
        self.optional_text(key).filter(|address| !value::is_off(address))
    }

    pub(super) fn list(&self, key: &str) -> Vec<String> {
        self.found(key).map(|(_, found)| value::list(found.text)).unwrap_or_default()
    }

    pub(super) fn cores(&self, key: &str) -> Vec<usize> {
        cores::parse(&self.optional_text(key).unwrap_or_default())
            .expect("the table checks the list of cores")
    }

    pub(super) fn partition_shards(&self, key: &str) -> PartitionShards {
        partition_shards::parse(&self.list(key)).expect("the table checks the list of partitions")
    }

    pub(super) fn header(&self, key: &str) -> bool {
        self.optional_text(key).as_deref() == Some("header")
    }

    pub(super) fn allows_upgrade(&self, key: &str) -> bool {
        self.is_one_of(key, &["upgrade", "bidirectional"])
    }

    pub(super) fn allows_downgrade(&self, key: &str) -> bool {
        self.is_one_of(key, &["downgrade", "bidirectional"])
    }

    fn is_one_of(&self, key: &str, words: &[&str]) -> bool {
        self.optional_text(key).is_some_and(|text| words.iter().any(|word| text.eq_ignore_ascii_case(word)))
    }

    pub(super) fn mosquitto(&self, key: &str) -> bool {
        self.is_one_of(key, &["mosquitto"])
    }

    pub(super) fn rack_aware(&self, key: &str) -> bool {
        self.optional_text(key).as_deref() == Some(RACK_AWARE_SELECTOR)
    }

    pub(super) fn io_backend(&self, key: &str) -> Option<runtime::Backend> {
        runtime::Backend::named(&self.optional_text(key)?)
    }

    pub(super) fn sealed_read(&self, key: &str) -> SealedRead {
        match self.optional_text(key).as_deref() {
            Some("sendfile") => SealedRead::Sendfile,
            _ => SealedRead::Direct,
        }
    }
}

/// The number behind a found value, in the unit of the key that asked.
pub(super) fn integer(found: &Found<'_>) -> i64 {
    let definition =
        Definitions::find(Scope::Broker, found.name).expect("synonyms are broker keys of the table");
    match value::parse(definition, found.text) {
        // -1 hours is as unlimited as -1 milliseconds.
        Ok(Value::Integer(number)) if number < 0 => number,
        Ok(Value::Integer(number)) => number.saturating_mul(found.factor),
        _ => unreachable!("layers hold validated values and the row is an integer"),
    }
}
