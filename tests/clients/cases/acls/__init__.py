"""A script of allowed and denied Kafka requests, compared with what Apache Kafka returns."""
