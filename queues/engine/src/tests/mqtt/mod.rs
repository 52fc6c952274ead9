//! Tests of MQTT sessions and retained messages.
