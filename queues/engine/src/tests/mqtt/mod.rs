//! Tests of MQTT sessions and retained messages.

mod backlogs;
mod cluster;
mod retained;
mod script;
mod sessions;
mod stalls;
mod walk;
mod walk_clients;
