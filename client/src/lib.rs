//! A blocking Kafka-protocol client and its queries, for the command line and the console.
#![forbid(unsafe_code)]
