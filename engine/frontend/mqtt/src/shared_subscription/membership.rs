//! A session's side of one shared subscription: polls the dispatcher, and reports its progress.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::rc::Rc;

use std::task::{Poll, Waker};
use std::time::Duration;

use highwater_protocol_mqtt::{QoS, ReasonCode, SubscriptionOptions};
use highwater_runtime::interval;
use highwater_runtime::task::{Either, select_biased, timeout};
use highwater_types::Principal;
use highwater_types::plant;

use super::watcher::{Watcher, Watchers};
use crate::delivery::{DeliveryHub, Subscriber};
use crate::mapping::offsets::StartOffsets;
use crate::peer::{
    Assignment, MemberHeartbeat, MemberReport, SharedSubscriptionAction, SharedSubscriptionMember,
    SharedSubscriptionRequest, SharedSubscriptionResponse,
};
use crate::session::{Reference, Ticket};

/// How long a member with room in its window waits before it reports acknowledgements.
const REPORT_DELAY: Duration = Duration::from_millis(100);

/// How long the dispatcher may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// One shared subscription of a session, during one connection.
pub(crate) struct Membership {
    /// The member id. It stays the same when the session is resumed.
    pub(crate) id: u64,
    /// The whole filter, `$share/GROUP/FILTER`.
    pub(crate) filter: Box<str>,
    /// The options and the subscription identifier.
    pub(crate) options: Cell<(SubscriptionOptions, Option<u32>)>,
    /// The assignments below this serial were sent or dropped.
    pub(crate) sent_below: Cell<u64>,
    /// Set when the ACLs no longer allow the subscription. The connection then ends it.
    pub(crate) is_revoked: Cell<bool>,
    pub(super) epoch: u32,
    principal: Principal,
    properties: SharedSubscriptionMember,
    received_below: Cell<u64>,
    /// How many assignments wait in the session's queue.
    queued_count: Cell<usize>,
    unacknowledged: RefCell<BTreeSet<u64>>,
    /// See [`MemberReport::denied`]. No assignments are taken until these are returned.
    denied: RefCell<BTreeSet<u64>>,
    pub(super) is_stopped: Cell<bool>,
    /// The id of the dispatcher that responded to the last poll.
    dispatcher: Cell<Option<u64>>,
    /// Whether the watcher has asked for a poll since the last one began.
    is_notified: Cell<bool>,
    /// Wakes the task of [`Membership::run`].
    waker: Cell<Option<Waker>>,
    watchers: Rc<Watchers>,
}

/// Why a member was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinError {
    /// The group has too many members, or its broker too many groups.
    QuotaExceeded,
    /// The connection no longer owns its session, or the broker is stopping.
    Fenced,
}

impl Membership {
    /// Creates the member `id` of a session in its `epoch`, with nothing assigned from `sent_below`
    /// on. The QoS of `properties` is replaced by that of `options`.
    pub(crate) fn new(
        (id, epoch, sent_below): (u64, u32, u64),
        filter: &str,
        options: (SubscriptionOptions, Option<u32>),
        properties: SharedSubscriptionMember,
        watchers: &Rc<Watchers>,
    ) -> Rc<Self> {
        Rc::new(Self {
            id,
            filter: filter.into(),
            options: Cell::new(options),
            sent_below: Cell::new(sent_below),
            is_revoked: Cell::new(false),
            principal: Principal::user(&properties.user),

            epoch,
            properties,
            received_below: Cell::new(sent_below),
            queued_count: Cell::new(0),
            unacknowledged: RefCell::default(),
            denied: RefCell::default(),
            is_stopped: Cell::new(false),
            waker: Cell::new(None),
            dispatcher: Cell::new(None),
            is_notified: Cell::new(false),
            watchers: Rc::clone(watchers),
        })
    }

    /// Records that the next queued assignment, `serial`, was sent or dropped.
    pub(crate) fn sent(&self, serial: u64) {
        self.sent_below.set(serial + 1);
        self.queued_count.set(self.queued_count.get() - 1);
        self.wake();
    }

    /// Records that the client must acknowledge the assignment `serial`.
    pub(crate) fn await_acknowledgement(&self, serial: u64) {
        self.unacknowledged.borrow_mut().insert(serial);
    }

    /// Records that the client has the assignment `serial`, or never will.
    pub(crate) fn acknowledged(&self, serial: u64) {
        self.unacknowledged.borrow_mut().remove(&serial);
        self.wake();
    }

    /// Returns all queued assignments to the dispatcher, because the ACLs deny those in `denied`.
    /// The caller removes them from the queue.
    pub(crate) fn return_queued(&self, denied: impl Iterator<Item = u64>) {
        self.denied.borrow_mut().extend(denied);
        self.queued_count.set(0);
        self.wake();
    }

    /// Returns the assignment `serial`, which the ACLs do not allow to be sent again.
    pub(crate) fn return_unacknowledged(&self, serial: u64) {
        if self.unacknowledged.borrow().contains(&serial) {
            self.denied.borrow_mut().insert(serial);
            self.wake();
        }
    }

    /// Stops polling. The caller sends none of the queued assignments any more.
    pub(crate) fn stop(&self) {
        self.is_stopped.set(true);
        self.wake();
    }

    /// Makes the member poll.
    pub(super) fn notify(&self) {
        self.is_notified.set(true);
        self.wake();
    }

    /// Returns `None` until a poll has succeeded.
    pub(super) fn heartbeat(&self) -> Option<MemberHeartbeat> {
        Some(MemberHeartbeat {
            dispatcher: self.dispatcher.get()?,
            member: self.id,
            epoch: self.epoch,
            received_below: self.received_below.get(),
        })
    }

    fn wake(&self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    fn outstanding_count(&self) -> usize {
        self.queued_count.get() + self.unacknowledged.borrow().len()
    }

    /// Joins the group, which starts at `ends` if it is new. Retries until it has a result.
    pub(crate) async fn join(
        &self,
        hub: &DeliveryHub,
        ends: &StartOffsets,
    ) -> Result<(), JoinError> {
        let qos = self.options.get().0.qos.level();
        let member = SharedSubscriptionMember {
            qos,
            ..self.properties.clone()
        };
        match self
            .call_until_reply(
                hub,
                SharedSubscriptionAction::Join {
                    member,
                    starts: ends.iter().collect(),
                },
            )
            .await
        {
            SharedSubscriptionResponse::Assigned { .. } => Ok(()),
            SharedSubscriptionResponse::QuotaExceeded => Err(JoinError::QuotaExceeded),
            SharedSubscriptionResponse::Fenced => Err(JoinError::Fenced),
        }
    }

    /// Tells the dispatcher that the connection has ended, and for how long its session stays. The
    /// state of a stored session must be durable, because what it has not sent goes to others.
    pub(crate) async fn disconnect(&self, hub: &DeliveryHub, expiry_s: u32) {
        plant!("share-drops-unacknowledged" => self.unacknowledged.take());
        plant!("share-returns-sent" =>
            self.sent_below.update(|end| *self.unacknowledged.borrow().first().unwrap_or(&end)));
        let action = match expiry_s {
            0 => SharedSubscriptionAction::Leave,
            _ => SharedSubscriptionAction::Disconnect(expiry_s),
        };
        self.call_until_reply(hub, action).await;
    }

    /// Starts polling. With `ends`, the member joins first.
    pub(crate) fn start(
        self: &Rc<Self>,
        hub: &Rc<DeliveryHub>,
        subscriber: &Rc<Subscriber>,
        ends: Option<Rc<StartOffsets>>,
    ) {
        let (this, own_hub, subscriber) = (Rc::clone(self), Rc::clone(hub), Rc::clone(subscriber));
        hub.runtime().spawn("mqtt share member", async move {
            own_hub.runtime().set_task_owner(&this.principal);
            let stopped = this.until(|| this.is_stopped.get());
            match select_biased(stopped, this.run(&own_hub, &subscriber, ends)).await {
                Either::First(()) => {}
                Either::Second(()) if this.is_revoked.get() => {
                    subscriber.has_revoked_member.set(true);
                    subscriber.wake();
                }
                Either::Second(()) => {
                    own_hub.runtime().mark("mqtt.share-member-fenced");
                    subscriber.close(ReasonCode::SERVER_BUSY);
                }
            }
        });
    }

    /// Queues the member's assignments until it is fenced or revoked.
    async fn run(
        self: &Rc<Self>,
        hub: &Rc<DeliveryHub>,
        subscriber: &Subscriber,
        join_at: Option<Rc<StartOffsets>>,
    ) {
        let runtime = hub.runtime();
        let is_allowed = || {
            self.is_revoked
                .set(!hub.acls.may_subscribe(subscriber.client(), &self.filter));
            !self.is_revoked.get()
        };
        while let Some(ends) = &join_at {
            if !is_allowed() {
                return;
            }
            match self.join(hub, ends).await {
                Ok(()) => break,
                Err(JoinError::QuotaExceeded) => runtime.sleep(interval::BLOCKED_RETRY).await,
                Err(JoinError::Fenced) => return,
            }
        }
        while is_allowed() {
            let denied = self.denied.borrow().clone();
            if !denied.is_empty() {
                match self
                    .call_until_reply(hub, SharedSubscriptionAction::Return)
                    .await
                {
                    SharedSubscriptionResponse::Assigned { .. } => {
                        self.denied.borrow_mut().retain(|it| !denied.contains(it))
                    }
                    SharedSubscriptionResponse::QuotaExceeded => {
                        runtime.sleep(interval::BLOCKED_RETRY).await
                    }
                    SharedSubscriptionResponse::Fenced => return,
                }
                continue;
            }
            let reported = self.outstanding_count();
            match Box::pin(self.poll(hub)).await {
                Some(SharedSubscriptionResponse::Assigned {
                    dispatcher,
                    assignments,
                }) => {
                    self.dispatcher.set(Some(dispatcher));
                    self.queue(subscriber, &assignments);
                    self.until_poll_is_due(hub, reported + assignments.len())
                        .await;
                }
                Some(SharedSubscriptionResponse::Fenced) => return,
                Some(SharedSubscriptionResponse::QuotaExceeded) => {
                    runtime.sleep(interval::BLOCKED_RETRY).await
                }
                None => runtime.sleep(interval::RETRY).await,
            }
        }
    }

    async fn poll(self: &Rc<Self>, hub: &Rc<DeliveryHub>) -> Option<SharedSubscriptionResponse> {
        let watcher = self.watchers.of(hub, &self.filter).await?;
        watcher.add(hub, self);
        self.is_notified.set(false);
        self.call(hub, &watcher, SharedSubscriptionAction::Poll(watcher.id))
            .await
    }

    /// Waits for a notification, or until one of the `assigned_count` assignments is complete.
    async fn until_poll_is_due(&self, hub: &DeliveryHub, assigned_count: usize) {
        let is_due = || self.is_notified.get() || !self.denied.borrow().is_empty();
        self.until(|| is_due() || self.outstanding_count() < assigned_count)
            .await;
        // The dispatcher must learn of acknowledgements before the member's window is full.
        if 2 * assigned_count < self.properties.window.into() {
            timeout(hub.runtime(), REPORT_DELAY, self.until(is_due)).await;
        }
    }

    fn until(&self, condition: impl Fn() -> bool) -> impl Future<Output = ()> {
        poll_fn(move |context| {
            self.waker.set(Some(context.waker().clone()));
            if condition() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
    }

    fn queue(&self, subscriber: &Subscriber, assignments: &[Assignment]) {
        if !self.denied.borrow().is_empty() {
            return;
        }
        for &Assignment {
            serial,
            partition,
            offset,
            qos,
        } in assignments
        {
            if serial < self.received_below.get() {
                continue;
            }
            self.received_below.set(serial + 1);
            self.queued_count.set(self.queued_count.get() + 1);
            subscriber
                .queue
                .borrow_mut()
                .references()
                .pending
                .push_back(Reference {
                    packet_id: 0,
                    qos: QoS::from_level(qos).unwrap_or(QoS::ExactlyOnce),
                    retain: false,
                    partition,
                    offset,
                    checksum: 0,
                    ticket: Some(Ticket {
                        member: self.id,
                        serial,
                    }),
                });
        }
        if !assignments.is_empty() {
            subscriber.wake();
        }
    }

    async fn call_until_reply(
        &self,
        hub: &DeliveryHub,
        action: SharedSubscriptionAction,
    ) -> SharedSubscriptionResponse {
        while !hub.ctx.broker.is_stopping() {
            if let Some(watcher) = Box::pin(self.watchers.of(hub, &self.filter)).await
                && let Some(reply) = Box::pin(self.call(hub, &watcher, action.clone())).await
            {
                return reply;
            }
            hub.runtime().sleep(interval::RETRY).await;
        }
        SharedSubscriptionResponse::Fenced
    }

    async fn call(
        &self,
        hub: &DeliveryHub,
        watcher: &Watcher,
        action: SharedSubscriptionAction,
    ) -> Option<SharedSubscriptionResponse> {
        let _permit = watcher.requests.acquire_for(&self.principal).await;
        let report = MemberReport {
            member: self.id,
            epoch: self.epoch,
            received_below: self.received_below.get(),
            sent_below: self.sent_below.get(),
            unacknowledged: self.unacknowledged.borrow().iter().copied().collect(),
            denied: self.denied.borrow().iter().copied().collect(),
        };
        let call = SharedSubscriptionRequest {
            filter: self.filter.to_string(),
            user: self.properties.user.clone(),
            report,
            action,
        };
        hub.router
            .call_leader(watcher.partition, call, RESPONSE_TIMEOUT)
            .await
            .ok()
    }
}
