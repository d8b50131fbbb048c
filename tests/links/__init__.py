"""Links between Highwater and a real Apache Kafka."""
