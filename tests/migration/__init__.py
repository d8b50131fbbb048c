"""Import from and export to Apache Kafka."""
