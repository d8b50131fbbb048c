//! The tests that run the `highwater` binary. They are one test binary, which compiles faster.

mod admin;
mod capacity;
mod cluster;
mod compacted;
mod compaction;
mod compatibility;
mod end_to_end;
mod harness;
mod http;
mod import;
mod kafka_logs;
mod kafka_settings;
mod limits;
mod logging;
mod mqtt;
mod mqtt_client;
mod operator;
mod produce;
mod quota;
mod scrub;
mod secure;
mod security;
mod start_errors;
mod tls;
mod tools;
mod transactions;
