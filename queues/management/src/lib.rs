//! The RabbitMQ-compatible management API of the Millrace broker.
#![forbid(unsafe_code)]
