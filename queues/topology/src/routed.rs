//! The parts of a message that routing reads, kept so that the work does not multiply the size of the message by that of the table.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;

use queue_types::{Envelope, TableView, Value, ValueView};

use crate::mqtt::Published;
use crate::{Error, Rights};

/// The headers that hold further routing keys.
const COPY_HEADERS: [&str; 2] = ["CC", "BCC"];

/// The most keys in each of those headers.
const COPY_KEYS_MAX: usize = 4096;

/// The headers are indexed once lookups have scanned this many bytes.
const SCANNED_BYTES_MAX: usize = 16 << 10;

/// A message while it is routed.
pub(crate) struct Routed<'a> {
    pub(crate) envelope: &'a Envelope<'a>,
    pub(crate) headers: TableView<'a>,
    /// The keys in `CC` and `BCC`, each once.
    pub(crate) copies: Vec<&'a [u8]>,
    /// Why a client must not publish it.
    pub(crate) problem: Option<Error>,
    /// Set for a message that an MQTT client published.
    pub(crate) mqtt: Option<Published<'a>>,
    /// Whether it has reached an exchange that looks at more than its key.
    pub(crate) needs_properties: Cell<bool>,
    /// `None` lets the message take every route.
    pub(crate) rights: Option<&'a dyn Rights>,
    delay_ms: OnceCell<Option<u64>>,
    scanned_bytes: Cell<usize>,
    index: OnceCell<BTreeMap<&'a [u8], Value>>,
    steps_left: Cell<usize>,
}

impl<'a> Routed<'a> {
    /// No exchange delays a message that `is_due`. Routing stops after `steps_max`.
    #[inline]
    pub(crate) fn new(
        envelope: &'a Envelope<'a>,
        headers: TableView<'a>,
        is_due: bool,
        steps_max: usize,
    ) -> Self {
        let mut message = Self {
            envelope,
            headers,
            copies: Vec::new(),
            problem: None,
            mqtt: None,
            needs_properties: Cell::new(false),
            rights: None,
            delay_ms: if is_due { OnceCell::from(None) } else { OnceCell::new() },
            scanned_bytes: Cell::new(0),
            index: OnceCell::new(),
            steps_left: Cell::new(steps_max),
        };
        if !headers.is_empty() {
            message.read_copies();
        }
        message
    }

    fn read_copies(&mut self) {
        for name in COPY_HEADERS {
            let Some(header) = self.headers.get(name) else { continue };
            self.copies.extend(header.as_array().into_iter().flatten().filter_map(ValueView::as_bytes));
            let problem = match header.as_array().map(Iterator::count) {
                Some(..=COPY_KEYS_MAX) => continue,
                Some(_) => format!("header {name} has more than {COPY_KEYS_MAX} routing keys"),
                None => {
                    format!("{{unacceptable_type_in_header,\"{name}\",{}}}", header.to_value().type_name())
                }
            };
            self.problem.get_or_insert_with(|| Error::precondition(format!("invalid message: {problem}")));
        }
        self.copies.sort_unstable();
        self.copies.dedup();
    }

    /// Count work, and return whether routing may continue.
    #[inline]
    pub(crate) fn spend(&self, steps: usize) -> bool {
        self.steps_left.update(|left| left.saturating_sub(steps));
        !self.is_exhausted()
    }

    pub(crate) const fn is_exhausted(&self) -> bool {
        self.steps_left.get() == 0
    }

    /// Visit the routing key and the keys in `CC` and `BCC`.
    #[inline]
    pub(crate) fn for_each_key(&self, mut visit: impl FnMut(&[u8])) {
        visit(self.envelope.routing_key);
        self.copies.iter().copied().take_while(|_| self.spend(1)).for_each(visit);
    }

    /// Whether a header satisfies the condition of a binding. A void value asks only for its presence.
    pub(crate) fn has_header(&self, name: &str, wanted: &Value) -> bool {
        self.needs_properties.set(true);
        let (is_void, text) = (matches!(wanted, Value::Void), wanted.as_bytes());
        if self.scanned_bytes.get() < SCANNED_BYTES_MAX {
            self.scanned_bytes.update(|bytes| bytes + self.headers.as_bytes().len());
            let header = self.headers.get(name);
            return header.is_some_and(|it| {
                is_void || if text.is_some() { it.as_bytes() == text } else { it == *wanted }
            });
        }
        let index = self.index.get_or_init(|| {
            let mut index = BTreeMap::new();
            for (name, value) in self.headers.iter() {
                index.entry(name).or_insert_with(|| value.to_value());
            }
            index
        });
        let header = index.get(name.as_bytes());
        header.is_some_and(|it| is_void || if text.is_some() { it.as_bytes() == text } else { it == wanted })
    }

    pub(crate) fn delay_ms(&self) -> Option<u64> {
        *self.delay_ms.get_or_init(|| {
            self.needs_properties.set(true);
            u64::try_from(integer_of(self.headers.get("x-delay")?)?).ok().filter(|delay_ms| *delay_ms > 0)
        })
    }
}

/// Clients send delays as integers, as text and as floating-point numbers.
#[expect(clippy::cast_possible_truncation, reason = "the conversion saturates")]
fn integer_of(value: ValueView<'_>) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok()).or_else(|| match value.to_value() {
        Value::F32(number) => Some(number.ceil() as i64),
        Value::F64(number) => Some(number.ceil() as i64),
        _ => None,
    })
}
