//! Virtual hosts, exchanges, queues, bindings and policies of the Millrace broker.
#![forbid(unsafe_code)]
