//! Names that the broker chooses.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use queue_types::{GatewayId, QueueId, QueueRef, StoreId};

use crate::Name;
use crate::hashing::stable_hash;

/// The virtual host that exists from the start.
pub const DEFAULT_VHOST: &str = "/";

/// The pseudo-queue of direct reply-to.
pub const REPLY_TO: &str = "amq.rabbitmq.reply-to";

pub(crate) const RESERVED_PREFIX: &str = "amq.";
const GENERATED_PREFIX: &str = "amq.gen-";
const REPLY_PREFIX: &str = "amq.rabbitmq.reply-to.";

/// After these bits, the id of a reply consumer has 22 bits of its virtual host's hash and a 40-bit number.
const REPLY_BITS: u64 = QueueId::UNRECORDED | 1 << 62;
const NUMBER_MASK: u64 = (1 << 40) - 1;

/// Node, incarnation, shard and queue id.
const ADDRESS_BYTES: usize = 4 + 8 + 2 + 8;

const TOPIC_NAME_MAX: usize = 249;

/// The name of a queue that was declared without one.
#[must_use]
pub fn generated(random: u128) -> Name {
    format!("{GENERATED_PREFIX}{}", URL_SAFE_NO_PAD.encode(random.to_le_bytes())).into()
}

/// The name under which the default exchange reaches a consumer of [`REPLY_TO`] without a record. `number` is unique within the gateway.
#[must_use]
pub fn reply_to(vhost: &str, gateway: GatewayId, number: u64) -> (Name, QueueRef) {
    let (GatewayId { node, incarnation, shard }, id) = (gateway, reply_id(vhost, number));
    let bytes =
        [&node.to_le_bytes()[..], &incarnation.to_le_bytes(), &shard.to_le_bytes(), &id.0.to_le_bytes()]
            .concat();
    let name = format!("{REPLY_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes));
    (name.into(), QueueRef { store: StoreId::Local(gateway), id })
}

/// Whether the id comes from [`reply_to`].
#[must_use]
pub const fn is_reply_to(id: QueueId) -> bool {
    id.0 >= REPLY_BITS
}

/// The consumer in a name that [`reply_to`] made for this virtual host. It may no longer exist.
#[must_use]
pub fn decode(vhost: &str, name: &[u8]) -> Option<QueueRef> {
    let text = name.strip_prefix(REPLY_PREFIX.as_bytes())?;
    let mut bytes = [0; ADDRESS_BYTES];
    let length = URL_SAFE_NO_PAD.decode_slice(text, &mut bytes).ok()?;
    let (node, rest) = bytes[..length].split_first_chunk()?;
    let (incarnation, rest) = rest.split_first_chunk()?;
    let (shard, id) = rest.split_first_chunk()?;
    let id = QueueId(u64::from_le_bytes(id.try_into().ok()?));
    let gateway = GatewayId {
        node: i32::from_le_bytes(*node),
        incarnation: u64::from_le_bytes(*incarnation),
        shard: u16::from_le_bytes(*shard),
    };
    (id == reply_id(vhost, id.0)).then_some(QueueRef { store: StoreId::Local(gateway), id })
}

fn reply_id(vhost: &str, number: u64) -> QueueId {
    let vhost_bits = (stable_hash(vhost.as_bytes()) >> 2) & !NUMBER_MASK;
    QueueId(REPLY_BITS | vhost_bits | (number & NUMBER_MASK))
}

/// The Kafka topic of a stream: its name in `/`, and `VHOST.NAME` elsewhere. If that is not a valid topic name, or could be that of
/// an internal topic, invalid characters become `-` and a hash is appended.
#[must_use]
pub fn stream_topic(vhost: &str, name: &str) -> Name {
    let plain = if vhost == DEFAULT_VHOST { name.to_owned() } else { format!("{vhost}.{name}") };
    let is_legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let is_reserved = matches!(&*plain, "" | "." | "..") || plain.starts_with("__");
    if !is_reserved && plain.len() <= TOPIC_NAME_MAX && plain.chars().all(is_legal) {
        return plain.into();
    }
    let suffix = format!("-{:016x}", stable_hash(plain.as_bytes()));
    let legal = plain.chars().map(|c| if is_legal(c) { c } else { '-' });
    legal.take(TOPIC_NAME_MAX - suffix.len()).chain(suffix.chars()).collect::<String>().into()
}
