//! Encrypts the passwords and private keys of relays in `__topology`, which Kafka clients can read. The keys are in the metadata log,
//! which they cannot.
//!
//! A leader commits a key before it uses it, so the metadata that names a later leader has that key too.

use std::borrow::Cow;
use std::rc::Rc;

use ::topology::{Change, Record};
use relay::Kind;
use runtime::Effects;
use security::{SealingKey, random_text};
use serde_json::Value as Json;

use crate::metadata::{AccessChange, ControllerError, Entry, EntryKind, MetadataImage};
use crate::shard::access_changes::{self, Condition};
use crate::shard::services::ShardServices;

/// The field of a stored definition that has the whole definition, encrypted.
const SEALED: &str = "sealed";

/// The cluster's keys. There are several only if they were created at the same time.
pub(super) fn keys(image: &MetadataImage) -> impl Iterator<Item = SealingKey> {
    image.entries(EntryKind::SealingKey, "", "").filter_map(|(_, text)| SealingKey::new(&text))
}

/// Create a key if the change has a secret and the cluster has no key.
pub(super) async fn ensure_key<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    change: &Change,
) -> Result<(), ControllerError> {
    let public = change.parameter().and_then(|(_, component, _, value)| public_part(component, value?));
    if public.is_none() || keys(&shard.image()).next().is_some() {
        return Ok(());
    }
    let entry = Entry {
        kind: EntryKind::SealingKey,
        name: String::new(),
        key: random_text(),
        value: Some(random_text()),
    };
    Box::pin(access_changes::commit(shard, Condition::Always, vec![AccessChange::Entry(entry)])).await
}

/// What to write to the log for a record. `None` if it has a secret and there is no key.
pub(super) fn seal(record: &Record, mut keys: impl Iterator<Item = SealingKey>) -> Option<Cow<'_, Record>> {
    let mut stored = Cow::Borrowed(record);
    if let (Some((component, _)), Record::Policy { spec, .. }) = (record.parameter(), record)
        && let Some(mut public) = public_part(component, &spec.pattern)
        && let Record::Policy { spec, .. } = stored.to_mut()
    {
        public[SEALED] = keys.next()?.seal(&spec.pattern)?.into();
        spec.pattern = public.to_string();
    }
    Some(stored)
}

/// The reverse of [`seal`]. If the metadata has lost the key, the relay is paused, and keeps all but its secrets.
pub(super) fn open(mut record: Record, mut keys: impl Iterator<Item = SealingKey>) -> Record {
    let relay = record.parameter().filter(|it| Kind::of(it.0).is_some()).map(|it| it.1.to_owned());
    if let (Some(relay), Record::Policy { spec, .. }) = (relay, &mut record)
        && let Ok(Json::Object(mut public)) = spec.pattern.parse()
        && let Some(Json::String(sealed)) = public.remove(SEALED)
    {
        spec.pattern = keys.find_map(|key| key.open(&sealed)).unwrap_or_else(|| {
            tracing::warn!(relay, "the metadata has lost the key for a relay's secrets; if it is paused, define it again with --replace");
            public.insert("paused".to_owned(), true.into());
            Json::Object(public).to_string()
        });
    }
    record
}

/// A relay's definition without its secrets, if it has any.
fn public_part(component: &str, value: &str) -> Option<Json> {
    let (kind, whole) = (Kind::of(component)?, value.parse::<Json>().ok()?);
    Some(kind.without_secrets(whole.clone())).filter(|public| *public != whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bridge(value: &str) -> Record {
        let change = Change::put_parameter("/".into(), "mqtt-bridge", "b", value.to_owned());
        let Change::PutPolicy { vhost, kind, name, spec } = change else { unreachable!() };
        Record::Policy { vhost, kind, name, spec }
    }

    fn keys(texts: &'static [&str]) -> impl Iterator<Item = SealingKey> {
        texts.iter().filter_map(|it| SealingKey::new(it))
    }

    #[test]
    fn only_its_key_opens_a_definition() {
        let record = bridge(r#"{"paused":false,"remote":"mqtt://ann:hunter2@hub","tls":{"key":"hunter3"}}"#);
        assert!(seal(&record, keys(&[])).is_none());
        let stored = seal(&record, keys(&["one"])).unwrap().into_owned();
        assert!(!String::from_utf8_lossy(&stored.to_log().1.unwrap()).contains("hunter"));
        assert_eq!(open(stored.clone(), keys(&["two", "one"])), record);
        assert_eq!(
            open(stored, keys(&["two"])),
            bridge(r#"{"paused":true,"remote":"mqtt://ann@hub","tls":{}}"#)
        );
        assert_eq!(open(record.clone(), keys(&[])), record);
    }

    #[test]
    fn a_definition_without_secrets_needs_no_key() {
        let record = bridge(r#"{"remote":"mqtt://ann@hub"}"#);
        assert_eq!(seal(&record, keys(&[])).as_deref(), Some(&record));
    }
}
