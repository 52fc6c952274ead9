//! AMQP 0-9-1 frames and channel state for the Millrace broker, without I/O.
#![forbid(unsafe_code)]
