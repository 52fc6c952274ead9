"""The cases of tests/conformance/mqtt/mqtt-protocol, and the raw MQTT client that they use."""
