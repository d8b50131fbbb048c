"""The raw MQTT codec, and a client that uses it."""
