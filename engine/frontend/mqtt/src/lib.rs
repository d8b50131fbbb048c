//! The MQTT front end: MQTT clients publish to, and subscribe to, the same log as Kafka clients.
//!
//! ```text
//!  connection --> Session --> Publisher --> mqtt.messages --> tailer --> SubscriptionTrie
//!      ^                                         |                             |
//!      |                                  RetainedCopier                       |
//!      '-- Session <-- DeliveryQueue <-- catch-up, retained pages <------------'
//! ```
//!
//! A module may use only modules of lower layers; `ci/arrows` reads this table and checks that.
//!
//! | layer | module | responsibility |
//! |---|---|---|
//! | 15 | `fuzz` | entry points of the fuzz targets; not in release builds |
//! | 14 | `lifecycle` | listeners, background tasks, handlers of peer requests, shutdown |
//! | 13 | `admin` | listings, metrics, and the requests of the console and the command line |
//! | 12 | `bridge` | sessions that connect to other brokers |
//! | 11 | `connection` | the shell around a session: socket, WebSocket, login |
//! | 11 | `crash_recovery` | corrects stored offsets after a crash of a single node without fsync |
//! | 10 | `recovery` | lowers stored offsets to the log end offsets of a recovered cluster |
//! | 10 | `import` | the records for the messages and sessions of another broker |
//! | 10 | `frontend` | creates the services of the broker and of each core |
//! | 9 | `unread` | copies or counts the unread messages that retention deletes |
//! | 8 | `shared_subscription` | dispatchers and members |
//! | 7 | `store` | stored sessions, wills, takeover |
//! | 6 | `retained` | the copy of retained messages, its index and its queries |
//! | 5 | `delivery` | the tailer, the trie, queues, catching up, replay |
//! | 4 | `publish` | appends |
//! | 3 | `session` | pure: subscriptions, packet ids, flow control, the QoS 1 and 2 exchanges |
//! | 2 | `mapping` | rules, routes, a PUBLISH to a record and back |
//! | 1 | `context` | settings, ACL checks, counters and logs |
//! | 0 | `filter` | the parts of a topic filter |
//! | 0 | `peer` | the requests between brokers |
//! | 0 | `sorted_map` | a map that is small if it has one entry |
//!
//! The user's view is in `docs/users/mqtt.md`, the design in ADRs 21 and 24.

#![forbid(unsafe_code)]

mod admin;
mod bridge;
mod connection;
mod context;
mod crash_recovery;
mod delivery;
mod filter;
mod frontend;
#[cfg(debug_assertions)]
pub mod fuzz;
pub mod import;
mod lifecycle;
mod mapping;
pub mod peer;
mod publish;
pub mod recovery;
mod retained;
mod session;
mod shared_subscription;
mod sorted_map;
mod store;
mod unread;

pub use admin::{
    Coverage, HistoryMessage, LatestMessage, MessageView, MessageViewer, MqttTotals, PublishTotals,
    PublishedChild, PublishedLevel, PublishedNames, RetainedMessage, SessionList, SessionView,
    SingleMessage, StoredMessages, SubscriptionView,
};
pub use context::bridges::BridgeStatus;
pub use context::dialer::{BridgeDialer, Dialed, LinkConnector};
pub use context::stats::MqttStats;
pub use frontend::{Hub, MqttFrontend};
pub use mapping::topics::MESSAGES_TOPIC;
