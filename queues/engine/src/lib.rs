//! The queue engine of the Millrace broker: a pure state machine over a replicated log.
#![forbid(unsafe_code)]
