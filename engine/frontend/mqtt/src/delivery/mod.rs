//! Brings records to the subscribers of one core: the tailer, the trie, queues and catching up.

pub(crate) mod catch_up;
mod dispatch;
pub(crate) mod filtered;
mod hub;
mod idle_positions;
pub(crate) mod mailbox;
pub(crate) mod match_budget;
pub(crate) mod memory;
pub(crate) mod message_set;
pub(crate) mod presence;
pub(crate) mod queue;
pub(crate) mod queued;
mod reclaim;
mod references;
pub(crate) mod replay;
mod subscriber;
pub(crate) mod subscription_memory;
pub(crate) mod tailer;
pub(crate) mod trie;

pub(crate) use hub::DeliveryHub;
pub(crate) use subscriber::{Subscriber, SubscriberTrie};
