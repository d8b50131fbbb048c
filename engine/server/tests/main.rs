//! The tests of a whole broker. They are one binary, because each binary links the whole engine again.

mod admin;
mod admin_random;
mod browser;
mod client_limits;
mod cluster;
mod cold;
mod failing_disk;
mod golden;
mod groups;
mod kafka_state;
mod metrics;
mod mqtt_security;
mod mqtt_topics;
mod packed_fetch;
mod peer_messages;
mod quotas;
mod random_requests;
mod remote;
mod retention_bytes;
mod security;
mod serving;
mod share;
mod streaming;
mod support;
mod topic_churn;
mod unsupported;
