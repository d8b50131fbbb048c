"""MQTT cases. Each one starts brokers of its own, so cases are independent and run concurrently."""
