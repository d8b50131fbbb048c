"""Compares responses with those recorded from Apache Kafka."""
