//! The changes that a shovel makes to the properties of a message. Without any, their bytes are passed on.

use queue_types::{Properties, Table, Value, ValueView};

use crate::fields::Fields;
use crate::{Definition, Result};

const TEXTS: [&str; 10] = [
    "content_type",
    "content_encoding",
    "correlation_id",
    "reply_to",
    "expiration",
    "message_id",
    "type",
    "user_id",
    "app_id",
    "cluster_id",
];
const FORWARD_HEADER: &str = "x-shovelled";
/// Keeps the header of a message that circles within one frame.
const FORWARDS_MAX: usize = 16;

#[derive(Clone, Default, PartialEq)]
pub(super) struct Rewrite {
    texts: [Option<String>; TEXTS.len()],
    delivery_mode: Option<u8>,
    priority: Option<u8>,
    timestamp: Option<u64>,
    adds_timestamp: bool,
    /// This shovel's entry in the forward header, if it adds one.
    forward: Option<Table>,
}

impl Rewrite {
    pub(super) fn read(fields: &mut Fields) -> Result<Self> {
        let mut given = fields.object("dest-publish-properties")?;
        let mut rewrite = Self {
            delivery_mode: given.parsed("delivery_mode", "1 or 2")?,
            priority: given.parsed("priority", "0 to 255")?,
            timestamp: given.parsed("timestamp", "a number")?,
            adds_timestamp: fields.flag("dest-add-timestamp-header")?,
            forward: fields.flag("dest-add-forward-headers")?.then(Table::new),
            ..Self::default()
        };
        for (text, key) in rewrite.texts.iter_mut().zip(TEXTS) {
            *text = given.name(key)?;
        }
        given.finish().map(|()| rewrite)
    }

    /// Fill in the forward header.
    pub(super) fn name_shovel(&mut self, definition: &Definition, cluster: &str) {
        let Some(entry) = &mut self.forward else { return };
        for (key, value) in [
            ("shovelled-by", cluster),
            ("shovel-type", "dynamic"),
            ("shovel-name", &definition.name),
            ("shovel-vhost", &definition.vhost),
        ] {
            entry.insert(key, value);
        }
        for (key, value) in definition.describe().as_object().into_iter().flatten() {
            if ["uri", "queue", "exchange", "key"].iter().any(|suffix| key.ends_with(suffix)) {
                entry.insert(key.replace('_', "-"), value.as_str().unwrap_or_default());
            }
        }
    }

    /// The new properties, if they differ. A message `for_one_queue` loses `CC`, which would route it to further queues.
    pub(super) fn apply(&self, properties: &[u8], for_one_queue: bool, unix_ms: i64) -> Option<Vec<u8>> {
        let mut new = Properties::parse(properties).ok()?;
        let removes_copies = for_one_queue && new.header("CC").is_some();
        if !removes_copies && *self == Self::default() {
            return None;
        }
        let Properties {
            content_type,
            content_encoding,
            correlation_id,
            reply_to,
            expiration,
            message_id,
            kind,
            user_id,
            app_id,
            cluster_id,
            ..
        } = &mut new;
        let texts = [
            content_type,
            content_encoding,
            correlation_id,
            reply_to,
            expiration,
            message_id,
            kind,
            user_id,
            app_id,
            cluster_id,
        ];
        for (property, text) in texts.into_iter().zip(&self.texts) {
            *property = text.as_deref().map(str::as_bytes).or(*property);
        }
        new.delivery_mode = self.delivery_mode.or(new.delivery_mode);
        new.priority = self.priority.or(new.priority);
        new.timestamp = self.timestamp.or(new.timestamp);

        let earlier = new
            .header(FORWARD_HEADER)
            .and_then(ValueView::as_array)
            .into_iter()
            .flatten()
            .map(ValueView::to_value);
        let forwards = self
            .forward
            .clone()
            .map(|own| Value::Array([own.into()].into_iter().chain(earlier).take(FORWARDS_MAX).collect()));
        let now = Value::I64(unix_ms / 1000);
        let changes = [
            removes_copies.then_some(("CC", None)),
            forwards.as_ref().map(|list| (FORWARD_HEADER, Some(list))),
            self.adds_timestamp.then_some(("x-shovelled-timestamp", Some(&now))),
        ];
        let mut encoded = Vec::new();
        new.encode_with_headers(&Vec::from_iter(changes.into_iter().flatten()), &mut encoded);
        Some(encoded)
    }
}
