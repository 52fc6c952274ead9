//! The methods of AMQP 0-9-1, with RabbitMQ's extensions.

use bytes::BytesMut;
use queue_types::{FieldError, TableView};

use crate::field::{Field, Malformed, Reader, Writer};
use crate::frame::octets;
use crate::{Code, Exception, LongString};

/// A row has the class id, the method id, the name and the arguments. Types in brackets are reserved fields.
macro_rules! methods {
    ($($class:literal $id:literal $([$before:ty])? $name:ident
        $({ $($field:ident: $kind:ty),+ })? $([$($after:ty),+])?;)+) => {
        /// The payload of a method frame, without its reserved fields.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        #[expect(missing_docs, reason = "the AMQP 0-9-1 specification describes them")]
        pub enum Method<'a> {
            $($name $({ $($field: $kind),+ })?,)+
        }

        impl<'a> Method<'a> {
            /// Its class id and method id.
            #[must_use]
            pub const fn id(&self) -> (u16, u16) {
                match self {
                    $(Self::$name { .. } => ($class, $id),)+
                }
            }

            fn read(id: (u16, u16), reader: &mut Reader<'a>) -> Result<Self, Malformed> {
                match id {
                    $(($class, $id) => {
                        $(<$before as Field>::get(reader)?;)?
                        let method = Self::$name $({ $($field: Field::get(reader)?),+ })?;
                        $($(<$after as Field>::get(reader)?;)+)?
                        if reader.rest.is_empty() { Ok(method) } else { Err(FieldError::TrailingBytes.into()) }
                    })+
                    _ => Err(Malformed::Method),
                }
            }

            /// Append the payload to `out`.
            pub fn encode(&self, out: &mut BytesMut) {
                let (writer, (class, id)) = (&mut Writer::new(out), self.id());
                (u32::from(class) << 16 | u32::from(id)).put(writer);
                match *self {
                    $(Self::$name $({ $($field),+ })? => {
                        $(<$before>::default().put(writer);)?
                        $($($field.put(writer);)+)?
                        $($(<$after>::default().put(writer);)+)?
                    })+
                }
            }
        }
    };
}

methods! {
    10 10 ConnectionStart {
        major: u8, minor: u8, properties: TableView<'a>, mechanisms: LongString<'a>, locales: LongString<'a>
    };
    10 11 ConnectionStartOk {
        properties: TableView<'a>, mechanism: &'a str, response: LongString<'a>, locale: &'a str
    };
    10 20 ConnectionSecure { challenge: LongString<'a> };
    10 21 ConnectionSecureOk { response: LongString<'a> };
    10 30 ConnectionTune { channel_max: u16, frame_max: u32, heartbeat: u16 };
    10 31 ConnectionTuneOk { channel_max: u16, frame_max: u32, heartbeat: u16 };
    10 40 ConnectionOpen { vhost: &'a str } [&[u8], bool];
    10 41 ConnectionOpenOk [&[u8]];
    10 50 ConnectionClose { code: u16, text: &'a [u8], class: u16, method: u16 };
    10 51 ConnectionCloseOk;
    10 60 ConnectionBlocked { reason: &'a str };
    10 61 ConnectionUnblocked;
    10 70 ConnectionUpdateSecret { secret: LongString<'a>, reason: &'a str };
    10 71 ConnectionUpdateSecretOk;

    20 10 ChannelOpen [&[u8]];
    20 11 ChannelOpenOk [LongString];
    20 20 ChannelFlow { active: bool };
    20 21 ChannelFlowOk { active: bool };
    20 40 ChannelClose { code: u16, text: &'a [u8], class: u16, method: u16 };
    20 41 ChannelCloseOk;

    30 10 AccessRequest [&[u8], u8];
    30 11 AccessRequestOk { ticket: u16 };

    40 10 [u16] ExchangeDeclare {
        exchange: &'a str, kind: &'a str, passive: bool, durable: bool, auto_delete: bool, internal: bool,
        nowait: bool, arguments: TableView<'a>
    };
    40 11 ExchangeDeclareOk;
    40 20 [u16] ExchangeDelete { exchange: &'a str, if_unused: bool, nowait: bool };
    40 21 ExchangeDeleteOk;
    40 30 [u16] ExchangeBind {
        destination: &'a str, source: &'a str, routing_key: &'a str, nowait: bool, arguments: TableView<'a>
    };
    40 31 ExchangeBindOk;
    40 40 [u16] ExchangeUnbind {
        destination: &'a str, source: &'a str, routing_key: &'a str, nowait: bool, arguments: TableView<'a>
    };
    40 51 ExchangeUnbindOk;

    50 10 [u16] QueueDeclare {
        queue: &'a str, passive: bool, durable: bool, exclusive: bool, auto_delete: bool, nowait: bool,
        arguments: TableView<'a>
    };
    50 11 QueueDeclareOk { queue: &'a str, messages: u32, consumers: u32 };
    50 20 [u16] QueueBind {
        queue: &'a str, exchange: &'a str, routing_key: &'a str, nowait: bool, arguments: TableView<'a>
    };
    50 21 QueueBindOk;
    50 30 [u16] QueuePurge { queue: &'a str, nowait: bool };
    50 31 QueuePurgeOk { messages: u32 };
    50 40 [u16] QueueDelete { queue: &'a str, if_unused: bool, if_empty: bool, nowait: bool };
    50 41 QueueDeleteOk { messages: u32 };
    50 50 [u16] QueueUnbind { queue: &'a str, exchange: &'a str, routing_key: &'a str, arguments: TableView<'a> };
    50 51 QueueUnbindOk;

    60 10 BasicQos { prefetch_size: u32, prefetch_count: u16, global: bool };
    60 11 BasicQosOk;
    60 20 [u16] BasicConsume {
        queue: &'a str, consumer_tag: &'a str, no_local: bool, no_ack: bool, exclusive: bool, nowait: bool,
        arguments: TableView<'a>
    };
    60 21 BasicConsumeOk { consumer_tag: &'a str };
    60 30 BasicCancel { consumer_tag: &'a str, nowait: bool };
    60 31 BasicCancelOk { consumer_tag: &'a str };
    60 40 [u16] BasicPublish { exchange: &'a [u8], routing_key: &'a [u8], mandatory: bool, immediate: bool };
    60 50 BasicReturn { code: u16, text: &'a str, exchange: &'a [u8], routing_key: &'a [u8] };
    60 60 BasicDeliver {
        consumer_tag: &'a str, tag: u64, redelivered: bool, exchange: &'a [u8], routing_key: &'a [u8]
    };
    60 70 [u16] BasicGet { queue: &'a str, no_ack: bool };
    60 71 BasicGetOk { tag: u64, redelivered: bool, exchange: &'a [u8], routing_key: &'a [u8], messages: u32 };
    60 72 BasicGetEmpty [&[u8]];
    60 80 BasicAck { tag: u64, multiple: bool };
    60 90 BasicReject { tag: u64, requeue: bool };
    60 100 BasicRecoverAsync { requeue: bool };
    60 110 BasicRecover { requeue: bool };
    60 111 BasicRecoverOk;
    60 120 BasicNack { tag: u64, multiple: bool, requeue: bool };

    85 10 ConfirmSelect { nowait: bool };
    85 11 ConfirmSelectOk;

    90 10 TxSelect;
    90 11 TxSelectOk;
    90 20 TxCommit;
    90 21 TxCommitOk;
    90 30 TxRollback;
    90 31 TxRollbackOk;
}

impl<'a> Method<'a> {
    /// Decode the payload of a method frame.
    ///
    /// # Errors
    /// The method is unknown or its arguments are malformed.
    pub fn decode(payload: &'a [u8]) -> Result<Self, Exception> {
        let reader = &mut Reader::new(payload);
        let id = (u16::get(reader).unwrap_or(0), u16::get(reader).unwrap_or(0));
        let arguments = reader.rest;
        Self::read(id, reader).map_err(|error| match error {
            Malformed::Text => Code::FrameError.because("Malformed UTF-8 in shortstr"),
            Malformed::Method => Code::FrameError.because("unknown method").during(id),
            Malformed::Field(FieldError::Truncated | FieldError::TrailingBytes) => {
                Code::FrameError.because(format!("cannot decode {}", octets(arguments, 48))).during(id)
            }
            Malformed::Field(error) => Code::FrameError.because(error.to_string()).during(id),
        })
    }
}
