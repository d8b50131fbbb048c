"""Real Kafka and MQTT clients, tools and applications."""
