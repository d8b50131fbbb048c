//! Passes the packets from the socket to the session, and appends its publishes.

use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use highwater_broker::access::{DeliveryFailed, Receipt};
use highwater_metadata::quotas::QuotaKey;
use highwater_protocol_mqtt::{PacketType, Publish, QoS, ReasonCode};
use highwater_runtime::MqttStep;
use highwater_types::{Knob, Resource, plant};

use super::input::{Input, InputError, TakenPacket};
use super::jobs::{Job, Jobs};
use super::oversized::{PUBLISH_HEAD_BYTES_MAX, publish_head};
use super::throttle::ConnectionThrottle;
use super::unreleased::UnreleasedCharge;
use super::{Connection, login, remote_copy, subscribe};
use crate::context::authorization::session_key;
use crate::frontend::Hub;
use crate::mapping::routes::MIRRORED;
use crate::mapping::{OwnedPublish, check_properties};
use crate::peer::AdmitRetained;
use crate::publish::exactly_once::Round;
use crate::publish::{Blocked, Retaining, quota_len};
use crate::retained::admission::{DECISION_TIMEOUT, NO_ROOM, UNAVAILABLE};
use crate::session::resync::Action;
use crate::session::{End, Received, Rejection, Request, Route, Session, Verdict};

const PACKET_BYTES: Resource = Resource {
    name: "mqtt_packet_bytes",
    limit: "mqtt.max.packet.bytes",
};

/// The connection yields to the other tasks of the core after this many bytes.
const TURN_BYTES: Knob<usize> = Knob::new("mqtt.turn.bytes", 32 << 10);

/// More than the socket buffers of both sides hold. A client that sends this much after a request to
/// stop is still publishing.
const LAST_INPUT_BYTES_MAX: u32 = 16 << 20;

/// The inbound direction of a connection.
pub(super) struct Inbound {
    /// The appends that the session waits for, oldest first.
    receipts: VecDeque<Receipt>,
    /// The sum of `Router::failed_deliveries` and the admitted fence epoch, neither of which falls,
    /// when `receipts` and `replaced` were last checked.
    disruptions: u64,
    /// See `ClientRegistry::replaced`.
    replaced: Option<ReasonCode>,
    /// Present while `receipts` may include a retained publish.
    retaining: Option<Box<Retaining>>,
    /// The QoS 2 publishes that wait for the round in progress.
    next_round: Option<Box<Round>>,
    throttle: ConnectionThrottle,
    /// For `request_percentage`.
    time_throttle: ConnectionThrottle,
    pub(super) unreleased: UnreleasedCharge,
}

/// Whether a packet was handled.
enum Step {
    Done,
    /// Pass it again after the next commit.
    Wait,
    Blocked(Blocked),
    /// Pass it again after the response to this request.
    Ask(Box<AdmitRetained>),
    /// Pass it again after it was compared with the local retained message.
    Compare(Box<OwnedPublish>),
}

impl Inbound {
    pub(super) fn new(connection: &Connection) -> Self {
        Self {
            receipts: VecDeque::new(),
            disruptions: 0,
            replaced: None,
            retaining: None,
            next_round: None,
            throttle: ConnectionThrottle::default(),
            time_throttle: ConnectionThrottle::default(),
            unreleased: UnreleasedCharge::new(connection),
        }
    }

    /// Reports the committed appends to the session.
    ///
    /// # Errors
    /// An append has failed, or the connection may have been replaced.
    #[inline]
    pub(super) fn poll_commits(
        &mut self,
        context: &mut Context<'_>,
        connection: &Connection,
    ) -> Result<(), Rejection> {
        let hub = &connection.hub;
        let disruptions = hub.router.failed_deliveries() + hub.publisher.update_admitted().0;
        let mut has_failure = false;
        if std::mem::replace(&mut self.disruptions, disruptions) != disruptions {
            let (who, client_id) = connection.subscriber.client();
            self.replaced = (self.replaced).or(hub.publisher.replaced(client_id, who.user()));
            has_failure = self.has_failure();
        }
        // Its receipts complete although its records are dropped.
        if let Some(reason) = self.replaced {
            return Err(reason.into());
        }
        while let Some(Poll::Ready(result)) = self
            .receipts
            .front_mut()
            .map(|it| Pin::new(it).poll(context))
        {
            if result.is_err() {
                has_failure = true;
                break;
            }
            self.receipts.pop_front();
            connection.session().committed();
        }
        if self.receipts.is_empty() {
            (self.receipts, self.retaining) = (VecDeque::new(), None);
        }
        if has_failure {
            Err(ReasonCode::SERVER_BUSY.into())
        } else {
            Ok(())
        }
    }

    fn has_failure(&self) -> bool {
        self.receipts
            .iter()
            .any(|it| it.result() == Some(Err(DeliveryFailed)))
    }

    /// Ready when every publish so far is committed or has failed.
    pub(super) fn poll_all_published(&mut self, context: &mut Context<'_>) -> Poll<()> {
        for receipt in &mut self.receipts {
            let _ = ready!(Pin::new(receipt).poll(context));
        }
        Poll::Ready(())
    }

    /// Starts the next round, unless one is in progress or has failed.
    #[inline]
    pub(super) fn start_round(
        &mut self,
        context: &mut Context<'_>,
        connection: &Rc<Connection>,
        jobs: &mut Jobs,
    ) -> Result<(), Rejection> {
        let Some(round) = self
            .next_round
            .take_if(|_| !jobs.is_running(Job::Round))
            .filter(|_| !self.has_failure() && self.replaced.is_none())
        else {
            return Ok(());
        };
        let connection = Rc::clone(connection);
        jobs.start(context, Job::Round, async move {
            round.run(&*connection).await?;
            connection.session().save_later();
            Ok(())
        })
    }

    /// Keeps a stopping connection open while the broker delays input that the client has sent.
    #[cold]
    pub(super) fn finish(
        &mut self,
        context: &mut Context<'_>,
        connection: &Connection,
        input: &mut Input,
        jobs: &Jobs,
    ) {
        let hub = &connection.hub;
        let Some(reason) = connection.session().liveness.stop_reason() else {
            return;
        };
        let len = self.throttle.finish(reason);
        connection.session().liveness.set_last_input_len(len);
        // The wills of an isolated broker are about to be published, and a shutdown cannot wait.
        if len > LAST_INPUT_BYTES_MAX || hub.ctx.is_unavailable() {
            return;
        }
        if input.is_waiting() || jobs.is_running(Job::Input) && input.has_more(context, hub) {
            let now = hub.runtime().mono();
            connection.session().liveness.input_delayed(now);
        }
    }

    /// Handles packets until one must wait.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        connection: &Rc<Connection>,
        input: &mut Input,
        jobs: &mut Jobs,
    ) -> Poll<Result<End, Rejection>> {
        let (hub, mut name, mut turn_bytes) = (&*connection.hub, String::new(), 0);
        if let Err(error) = input.check_reclaimed() {
            return Poll::Ready(input_failed(connection, error));
        }
        let has_quotas = !hub.ctx.quotas.is_empty()
            || self.throttle.is_paused()
            || self.time_throttle.is_paused();
        while !jobs.is_running(Job::Input) {
            let mut session = connection.session();
            let len = match input.next_packet_len(hub.ctx.settings.packet_bytes_max) {
                Ok(Some(len)) => len,
                Err(InputError::TooLarge(len))
                    if session.is_bridge()
                        && let Some(head) = publish_head(input.buffered(), session.version()) =>
                {
                    if let Received::Publish(publish) = session.receive(&head, &mut name)? {
                        let why = "the packet exceeds mqtt.max.packet.bytes";
                        let verdict = Verdict::Invalid(ReasonCode::PACKET_TOO_LARGE, why);
                        session.admit(&publish, verdict)?;
                    }
                    connection.apply_effects(&mut session);
                    input.discard(len);
                    continue;
                }
                Err(error @ InputError::TooLarge(_))
                    if !session.is_bridge() || input.buffered().len() > PUBLISH_HEAD_BYTES_MAX =>
                {
                    return Poll::Ready(input_failed(connection, error));
                }
                Ok(None) | Err(InputError::TooLarge(_)) => {
                    session.liveness.awaits_input(|| hub.runtime().mono());
                    let principal = connection.subscriber.identity.owner();
                    if let Err(error) = ready!(input.poll_fill(context, hub, principal)) {
                        return Poll::Ready(input_failed(connection, error));
                    }
                    session.liveness.input_arrived(hub.runtime().mono());
                    continue;
                }
                Err(error) => return Poll::Ready(input_failed(connection, error)),
            };
            if turn_bytes >= TURN_BYTES.get() {
                context.waker().wake_by_ref();
                break;
            }
            turn_bytes += len;
            let packet = &input.buffered()[..len];
            let is_publish = packet[0] >> 4 == PacketType::Publish as u8;
            let mut began = None;
            if has_quotas {
                began = ready!(self.poll_quotas(context, (connection, &mut session), is_publish));
            }
            if session.is_full() {
                break;
            }
            let mut charged_len = len;
            let step = match session.receive(packet, &mut name)? {
                Received::Done => Step::Done,
                Received::Wait => Step::Wait,
                Received::Publish(publish) => {
                    if has_quotas {
                        charged_len = quota_len(&publish, len, connection.subscriber.client());
                    }
                    self.publish(context, (connection, &mut session), &publish)?
                }
                Received::Request(request) => {
                    drop(session);
                    hub.delivery.counters.received.add(packet);
                    connection.observe(|| MqttStep::Received(packet));
                    jobs.start(
                        context,
                        Job::Input,
                        handle(Rc::clone(connection), request, input.take(len)),
                    )?;
                    self.time_throttle.record_time(connection, began);
                    // A small request can be much work, so it ends the turn.
                    break;
                }
                Received::End(end) => {
                    connection.observe(|| MqttStep::Received(packet));
                    return Poll::Ready(Ok(end));
                }
            };
            connection.apply_effects(&mut session);
            match step {
                Step::Done => connection.may_retain.set(None),
                Step::Ask(request) => {
                    jobs.start(context, Job::Input, ask(Rc::clone(connection), *request))?;
                    break;
                }
                Step::Compare(copy) => {
                    drop(session);
                    let job = remote_copy::compare(Rc::clone(connection), *copy);
                    jobs.start(context, Job::Input, job)?;
                    break;
                }
                Step::Wait => break,
                Step::Blocked(blocked) => {
                    jobs.start(
                        context,
                        Job::Input,
                        unblock(Rc::clone(&connection.hub), blocked),
                    )?;
                    break;
                }
            }
            if is_publish {
                self.throttle.record(connection, charged_len);
            }
            self.time_throttle.record_time(connection, began);
            hub.delivery.counters.received.add(packet);
            connection.observe(|| MqttStep::Received(packet));
            input.consume(len);
        }
        Poll::Pending
    }

    /// Ready when the quotas allow the next packet. Returns the time if `request_percentage` applies.
    fn poll_quotas(
        &mut self,
        context: &mut Context<'_>,
        (connection, session): (&Connection, &mut Session),
        is_publish: bool,
    ) -> Poll<Option<Duration>> {
        let runtime = connection.hub.runtime();
        let mut allowance = |throttle: &mut ConnectionThrottle, key| {
            let paused = |pause| session.throttled(runtime.mono(), pause);
            throttle.poll_allowance(context, connection, key, paused)
        };
        if is_publish && allowance(&mut self.throttle, QuotaKey::ProducerByteRate) == 0 {
            return Poll::Pending;
        }
        match allowance(&mut self.time_throttle, QuotaKey::RequestPercentage) {
            0 => Poll::Pending,
            micros => Poll::Ready((micros < usize::MAX).then(|| runtime.mono())),
        }
    }

    #[inline]
    fn publish(
        &mut self,
        context: &mut Context<'_>,
        (connection, session): (&Connection, &mut Session),
        publish: &Publish<'_>,
    ) -> Result<Step, Rejection> {
        let Connection {
            hub, subscriber, ..
        } = connection;
        let verdict = match check(connection, publish) {
            Ok(Verdict::Denied | Verdict::Invalid(ReasonCode::NOT_AUTHORIZED, _))
                if hub.ctx.security.settings().drops_denied_publishes =>
            {
                Verdict::Dropped
            }
            Ok(verdict) => verdict,
            Err(request) => return Ok(Step::Ask(request)),
        };
        if publish.retain {
            match session.receive_retained(publish) {
                Action::Store => {}
                Action::Skip => return Ok(Step::Done),
                Action::Compare => return Ok(Step::Compare(Box::new(OwnedPublish::new(publish)))),
            }
        }
        let mut properties = None;
        let Some(publish) = &session.with_path(publish, &mut properties) else {
            return Ok(Step::Done);
        };
        if publish.qos == QoS::ExactlyOnce {
            // Before the publish is taken, because a connection that is closed keeps what it has.
            self.unreleased
                .update(connection, session.unreleased_count() + 1)?;
        }
        let appended = match session.admit(publish, verdict)? {
            Route::Nowhere => return Ok(Step::Done),
            Route::Wait => return Ok(Step::Wait),
            Route::Writer => hub.publish(subscriber.client(), publish),
            Route::ExactlyOnce => {
                let ledger = &mut session
                    .stored
                    .as_mut()
                    .expect("the route is for stored sessions")
                    .ledger;
                self.next_round.get_or_insert_default().add(
                    (connection, subscriber.identity.owner()),
                    ledger,
                    publish,
                )
            }
        };
        let mut receipt = match appended {
            Ok(receipt) => receipt,
            Err(blocked) => return Ok(Step::Blocked(blocked)),
        };
        if publish.retain && self.retaining.is_none() {
            let key = session_key(subscriber.client_id.clone(), subscriber.identity.user());
            self.retaining = Some(hub.publisher.begin_retaining(key));
        }
        let is_new = self
            .receipts
            .back()
            .is_none_or(|last| !last.is_same_batch(&receipt));
        plant!("puback-before-commit" => let is_new = is_new && publish.qos.level() == 2);
        if is_new {
            // The oldest append wakes the task.
            if self.receipts.is_empty() && Pin::new(&mut receipt).poll(context).is_ready() {
                context.waker().wake_by_ref();
            }
            self.receipts.push_back(receipt);
        }
        session.appended(publish, is_new);
        Ok(Step::Done)
    }
}

/// Checks the name, the ACLs and the limits.
///
/// # Errors
/// The verdict depends on the response to this request.
#[inline]
fn check(connection: &Connection, publish: &Publish<'_>) -> Result<Verdict, Box<AdmitRetained>> {
    let (hub, subscriber) = (&connection.hub, &connection.subscriber);
    if let Err((reason, why)) = hub
        .check_topic(publish.topic)
        .and(check_properties(publish.properties))
    {
        return Ok(Verdict::Invalid(reason, why));
    }
    if !hub
        .delivery
        .acls
        .may_publish(subscriber.client(), publish.topic)
    {
        return Ok(Verdict::Denied);
    }
    if hub.is_mirrored(publish.topic) {
        (hub.ctx.client_log).mirrored_publish(connection.peer(), &subscriber.client_id, MIRRORED.1);
        return Ok(Verdict::Mirrored);
    }
    if publish.retain {
        match connection.may_retain.get() {
            Some(true) => {}
            Some(false) => return Ok(Verdict::Invalid(ReasonCode::QUOTA_EXCEEDED, NO_ROOM)),
            None => {
                let admission = &hub.frontend.retained.admission;
                admission.try_admit(&hub.ctx.broker, &subscriber.identity, publish)?;
                connection.may_retain.set(Some(true));
            }
        }
    }
    Ok(Verdict::Allowed)
}

async fn ask(connection: Rc<Connection>, request: AdmitRetained) -> Result<(), Rejection> {
    let (hub, who) = (&connection.hub, &connection.subscriber.identity);
    let admission = &hub.frontend.retained.admission;
    let decision = admission
        .ask(&hub.router, who, request, DECISION_TIMEOUT)
        .await;
    connection.may_retain.set(decision);
    decision
        .map(drop)
        .ok_or_else(|| Rejection::new(ReasonCode::SERVER_BUSY, UNAVAILABLE))
}

async fn handle(
    connection: Rc<Connection>,
    request: Request,
    packet: TakenPacket,
) -> Result<(), Rejection> {
    let (hub, packet) = (&connection.hub, &packet.bytes[..]);
    if request != Request::Authenticate {
        // Otherwise changes would accumulate for the last snapshot, which never waits.
        connection.await_state_quota().await;
    }
    match request {
        Request::Subscribe => {
            hub.subscribes
                .run(
                    hub.runtime(),
                    connection.subscriber.identity.owner(),
                    || subscribe::subscribe(&connection, packet),
                )
                .await
        }
        Request::Unsubscribe => Box::pin(subscribe::unsubscribe(&connection, packet)).await,
        Request::Authenticate => Box::pin(login::reauthenticate(&connection, packet)).await,
    }
}

async fn unblock(hub: Rc<Hub>, blocked: Blocked) -> Result<(), Rejection> {
    hub.unblock(blocked)
        .await
        .then_some(())
        .ok_or(ReasonCode::SERVER_BUSY.into())
}

fn input_failed(connection: &Connection, error: InputError) -> Result<End, Rejection> {
    if let InputError::TooLarge(len) = error {
        connection.report_limit(
            PACKET_BYTES,
            len,
            connection.hub.ctx.settings.packet_bytes_max,
        );
    }
    Err(match error {
        InputError::Closed => return Ok(End::Lost),
        InputError::TooSlow => Rejection::new(
            ReasonCode::UNSPECIFIED_ERROR,
            "the rest of a packet did not arrive in time",
        ),
        InputError::Reclaimed => Rejection::new(
            ReasonCode::QUOTA_EXCEEDED,
            "the packets of its user exceed their share of memory.limit or queued.max.request.bytes",
        ),
        InputError::TooLarge(len) => Rejection::new(
            ReasonCode::PACKET_TOO_LARGE,
            format_args!("a packet of {len} bytes exceeds mqtt.max.packet.bytes"),
        ),
        InputError::Malformed(error) => Rejection::new(error.reason_code(), error),
    })
}
