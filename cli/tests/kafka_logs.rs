//! `log dump` and `log verify` on the data directories of real Kafka brokers.
