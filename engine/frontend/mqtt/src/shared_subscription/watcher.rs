//! One long poll for all members on a core whose groups are in one partition of `__mqtt_sessions`.
//!
//! It carries their heartbeats and tells them when to poll, so an idle member has no timer and no
//! request in flight.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::interval;
use highwater_runtime::task::Semaphore;
use highwater_types::{SessionKey, TopicIdPartition};

use super::Membership;
use crate::delivery::DeliveryHub;
use crate::peer::WatchMembers;
use crate::store::SessionStore;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// How long the response may take, on top of the time that the request may wait.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

/// Limit on the concurrent requests of a watcher's members. They share a peer connection, and its
/// limit, with the core's publishes.
const REQUESTS_MAX: usize = 256;

/// The watchers of one core.
pub(crate) struct Watchers {
    store: Arc<SessionStore>,
    by_partition: RefCell<BTreeMap<TopicIdPartition, Weak<Watcher>>>,
}

pub(super) struct Watcher {
    pub(super) id: u64,
    pub(super) partition: TopicIdPartition,
    pub(super) requests: Semaphore,
    /// By member id and epoch.
    members: RefCell<BTreeMap<(u64, u32), Weak<Membership>>>,
}

impl Watchers {
    pub(crate) fn new(store: &Arc<SessionStore>) -> Rc<Self> {
        Rc::new(Self {
            store: Arc::clone(store),
            by_partition: RefCell::default(),
        })
    }

    /// The watcher for the group of `filter`; `None` if `__mqtt_sessions` cannot be created now.
    pub(super) async fn of(&self, hub: &DeliveryHub, filter: &str) -> Option<Rc<Watcher>> {
        let partition = self
            .store
            .coordinators
            .create_partition(SessionKey::internal(filter).client_id())
            .await
            .ok()?;
        let mut all = self.by_partition.borrow_mut();
        Some(
            all.get(&partition)
                .and_then(Weak::upgrade)
                .unwrap_or_else(|| {
                    let id = hub.runtime().draw("mqtt.watcher-id") ^ hub.runtime().incarnation();
                    let watcher = Rc::new(Watcher {
                        id,
                        partition,
                        requests: Semaphore::new(REQUESTS_MAX),
                        members: RefCell::default(),
                    });
                    all.insert(partition, Rc::downgrade(&watcher));
                    watcher
                }),
        )
    }
}

impl Watcher {
    /// Watches for `member` until it is stopped.
    pub(super) fn add(self: &Rc<Self>, hub: &Rc<DeliveryHub>, member: &Rc<Membership>) {
        let mut members = self.members.borrow_mut();
        if members.is_empty() {
            hub.runtime()
                .spawn("mqtt share watcher", Rc::clone(self).run(Rc::clone(hub)));
        }
        members.insert((member.id, member.epoch), Rc::downgrade(member));
    }

    async fn run(self: Rc<Self>, hub: Rc<DeliveryHub>) {
        let (broker, runtime) = (&hub.ctx.broker, hub.runtime());
        let (mut heartbeat_at, mut checked_version) = (Duration::ZERO, None);
        while !broker.is_stopping() {
            let (now, mut heartbeats) = (runtime.mono(), Vec::new());
            if now >= heartbeat_at {
                heartbeat_at = now + HEARTBEAT_INTERVAL;
                // A member checks its ACLs before each poll.
                let version = (hub.ctx.security.settings().has_authorizer)
                    .then(|| broker.metadata().version());
                let may_be_revoked = std::mem::replace(&mut checked_version, version) != version;
                self.members.borrow_mut().retain(|_, member| {
                    let Some(member) = member.upgrade().filter(|it| !it.is_stopped.get()) else {
                        return false;
                    };
                    heartbeats.extend(member.heartbeat());
                    if may_be_revoked {
                        member.notify();
                    }
                    true
                });
                if self.members.borrow().is_empty() {
                    return;
                }
            }
            let wait = heartbeat_at - now;
            let request = WatchMembers {
                watcher: self.id,
                heartbeats,
                wait_ms: wait.as_millis() as u32 + 1,
            };
            if let Ok(ids) = hub
                .router
                .call_leader(self.partition, request, wait + RESPONSE_TIMEOUT)
                .await
            {
                let members = self.members.borrow();
                let ready = ids
                    .into_iter()
                    .flat_map(|id| members.range((id, 0)..=(id, u32::MAX)));
                ready
                    .filter_map(|(_, it)| it.upgrade())
                    .for_each(|it| it.notify());
            } else {
                heartbeat_at = Duration::ZERO;
                runtime.sleep(interval::RETRY).await;
            }
        }
    }
}
