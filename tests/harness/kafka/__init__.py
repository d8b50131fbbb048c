"""The raw Kafka codec, which shares no code with the broker or with a client library."""
