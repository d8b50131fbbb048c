//! The MQTT front end: MQTT clients publish to, and subscribe to, the same log as Kafka clients.
//!
//! ```text
//!  connection --> Publisher --> PartitionWriter --> mqtt.messages --> tailer --> SubscriptionTrie
//!      ^                                                 |                            |
//!      |                                          RetainedCopier                      v
//!      +-- Session <-- catch-up, retained pages <-- __mqtt_retained                Session
//! ```
//!
//! | module | responsibility |
//! |---|---|
//! | `frontend` | the state that all cores share, and the broker's background tasks |
//! | `hub` | the state of one core: its sessions, subscriptions, writers and tailers |
//! | `connection` | one task per client: CONNECT, login, inbound packets, outbound packets |
//! | `authorization` | the ACL checks of publishes, subscriptions and deliveries |
//! | `session`, `queue`, `references` | a client's subscriptions and the messages that wait for it |
//! | `publisher`, `mapping` | PUBLISH to record, and record to PUBLISH |
//! | `tailer`, `dispatch`, `trie` | follow the log and match records against subscriptions |
//! | `catch_up` | the reads of slow and returning sessions, with the topic index |
//! | `store` | stored sessions and wills: their coordinators, format and administration |
//! | `share` | shared subscriptions: their dispatchers and members |
//! | `retained` | the copy of retained messages, its index and its queries |
//! | `registry`, `takeover` | one connection per client id, on this broker and in the cluster |
//! | `rules`, `routes`, `source` | mapping rules: activation, routing of publishes, reading |
//! | `sys`, `metrics` | the counters, and their values for the `$SYS` topics and for metrics |
//! | `browse` | sessions, the topic tree and single publishes, for the console |
//! | `websocket` | the upgrade handshake, and frames as a byte stream |
//!
//! The user's view is in `docs/users/mqtt.md`, the design in ADRs 21 and 24.

#![forbid(unsafe_code)]

mod authorization;
mod availability;
mod browse;
mod catch_up;
mod client_log;
mod connection;
mod dispatch;
mod frontend;
mod hub;
mod mapping;
mod memory;
mod message_set;
mod metadata_watch;
mod metrics;
mod offsets;
pub mod peer;
mod publisher;
mod queue;
mod references;
mod registry;
mod retained;
mod routes;
mod rules;
mod session;
mod shared_subscription;
mod source;
mod stats;
mod store;
mod sys;
mod tailer;
mod takeover;
mod topics;
mod trie;
mod websocket;

pub use browse::{
    MessageView, MessageViewer, RetainedMessage, SessionList, SessionView, SingleMessage,
    SubscriptionView,
};
pub use frontend::MqttFrontend;
pub use hub::Hub;
pub use metrics::{MqttTotals, PublishTotals};
pub use stats::MqttStats;
pub use topics::MESSAGES_TOPIC;
