//! Reads and writes the data directories of Apache Kafka.
