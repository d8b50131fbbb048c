//! What the session must and may receive, given the changes of its subscription (MQTT 5, 3.8.4).
//!
//! A message may follow any version of the subscription from the one that was acknowledged when it
//! was published, to the one that had been requested when the next marker arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use highwater_protocol_mqtt::{QoS, RetainHandling, SubscriptionOptions};
use highwater_timeline::text::joined;

use crate::cluster::SESSIONS_TOPIC;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, RECOVERY_TIME};
use crate::run::Run;

pub(super) const OPTIONS: &str = "MQTT resubscription: the new options replace the old ones";
pub(super) const COMPLETE: &str = "MQTT resubscription: no message is lost or repeated";
pub(super) const RETAINED: &str = "MQTT resubscription: retained messages follow Retain Handling";

/// One version of the subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Subscription {
    pub options: SubscriptionOptions,
    pub id: Option<u32>,
}

/// How a message is published.
#[derive(Clone, Copy, Debug)]
pub(super) struct Publication {
    pub qos: QoS,
    pub retain: bool,
    /// Whether the subscriber itself publishes it.
    pub is_own: bool,
}

/// What a subscription determines of a PUBLISH to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Form {
    pub qos: QoS,
    pub retain: bool,
    pub id: Option<u32>,
}

/// A PUBLISH to the client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    pub form: Form,
    pub dup: bool,
    pub packet_id: u16,
}

impl fmt::Display for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = self.options;
        write!(f, "QoS {}", options.qos.level())?;
        write_flags(
            f,
            self.id,
            [
                (options.no_local, "No Local"),
                (options.retain_as_published, "Retain As Published"),
            ],
        )?;
        write!(f, ", Retain Handling {}", options.retain_handling as u8)
    }
}

impl fmt::Display for Publication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "QoS {}", self.qos.level())?;
        write_flags(f, None, [(self.retain, "retain"), (self.is_own, "its own")])
    }
}

impl fmt::Display for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "QoS {}, packet id {}",
            self.form.qos.level(),
            self.packet_id
        )?;
        write_flags(
            f,
            self.form.id,
            [(self.form.retain, "retain"), (self.dup, "DUP")],
        )
    }
}

fn write_flags(
    f: &mut fmt::Formatter<'_>,
    id: Option<u32>,
    flags: [(bool, &str); 2],
) -> fmt::Result {
    let mut set = flags.into_iter().filter(|(is_set, _)| *is_set);
    set.try_for_each(|(_, name)| write!(f, ", {name}"))?;
    id.map_or(Ok(()), |id| write!(f, ", subscription identifier {id}"))
}

/// Names versions of the subscription in a report.
pub(super) fn describe(versions: &[Option<Subscription>]) -> String {
    joined(versions.iter().map(|version| match version {
        Some(subscription) => format!("a subscription ({subscription})"),
        None => "no subscription".to_owned(),
    }))
}

/// The state of the run at an event.
#[derive(Clone, Copy, Debug)]
struct Moment {
    at: Duration,
    connection: u32,
    /// The newest version that had been requested.
    version: usize,
    /// The sum of the leader epochs of `__mqtt_sessions`.
    coordinator_epochs: u32,
}

struct Message {
    publication: Publication,
    published: Moment,
    first_version: usize,
    is_acked: bool,
    /// Set by the first marker after its acknowledgement.
    last_version: Option<usize>,
    received: Option<(Moment, Delivery)>,
}

/// A SUBSCRIBE for which the retained message is due.
struct RetainedRequest {
    form: Form,
    /// The connection on which it was first sent.
    connection: u32,
    /// How many more copies may arrive. A SUBSCRIBE that is sent again can add one.
    copies_left: u32,
    /// The latest delivery of each copy.
    received: Vec<(Moment, Delivery)>,
}

/// The history of the session.
pub(super) struct Model {
    /// `None` stands for no subscription.
    versions: Vec<Option<Subscription>>,
    /// The newest version with a SUBACK or UNSUBACK. Only the last one can lack it.
    acked_version: usize,
    /// The connection on which each version was first requested, and the one that acknowledged it.
    requested_on: BTreeMap<usize, u32>,
    acked_on: BTreeMap<usize, u32>,
    /// The number of CONNACKs.
    connection: u32,
    messages: Vec<Message>,
    /// By version.
    retained: BTreeMap<usize, RetainedRequest>,
    /// The packet ids of the QoS 2 deliveries without a PUBREL.
    pub unreleased: BTreeSet<u16>,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            versions: vec![None],
            acked_version: 0,
            requested_on: BTreeMap::new(),
            acked_on: BTreeMap::new(),
            connection: 0,
            messages: Vec::new(),
            retained: BTreeMap::new(),
            unreleased: BTreeSet::new(),
        }
    }
}

impl Model {
    /// The newest version that was requested.
    pub fn subscription(&self) -> Option<Subscription> {
        self.versions[self.version()]
    }

    pub fn version(&self) -> usize {
        self.versions.len() - 1
    }

    pub fn on_connected(&mut self) {
        self.connection += 1;
    }

    pub fn begin_change(&mut self, subscription: Option<Subscription>) {
        self.versions.push(subscription);
    }

    /// Records each attempt to send the SUBSCRIBE or UNSUBSCRIBE of the newest version.
    pub fn on_change_sent(&mut self) {
        let version = self.version();
        self.requested_on.entry(version).or_insert(self.connection);
        let Some(Subscription { options, id }) = self.subscription() else {
            return;
        };
        let is_new = self.versions[version - 1].is_none();
        if options.retain_handling == RetainHandling::Always
            || options.retain_handling == RetainHandling::IfNew && is_new
        {
            let request = self.retained.entry(version).or_insert(RetainedRequest {
                form: Form {
                    qos: options.qos,
                    retain: true,
                    id,
                },
                connection: self.connection,
                copies_left: 0,
                received: Vec::new(),
            });
            request.copies_left += 1;
        }
    }

    pub fn on_change_acked(&mut self) {
        self.acked_version = self.version();
        self.acked_on.insert(self.acked_version, self.connection);
    }

    /// Returns the number of the new message.
    pub fn on_published(&mut self, run: &Run, publication: Publication) -> usize {
        self.messages.push(Message {
            publication,
            published: self.now(run),
            first_version: self.acked_version,
            is_acked: false,
            last_version: None,
            received: None,
        });
        self.messages.len() - 1
    }

    pub fn on_publish_acked(&mut self, number: usize) {
        self.messages[number].is_acked = true;
    }

    /// Checks a delivery of the live message `number`.
    pub fn on_message(&mut self, run: &Run, number: usize, got: Delivery) -> Result<(), Failure> {
        let (now, message) = (self.now(run), &self.messages[number]);
        let what = format!("message {number}");
        if let Some(earlier) = message.received {
            self.check_repeat(run, COMPLETE, &what, earlier, got)?;
        }
        // A resend keeps its QoS, but the subscription from which it had the rest may be gone.
        let fits = |form: Form| form == got.form || got.dup && form.qos == got.form.qos;
        let fits_until = |last| self.forms(message, last).flatten().any(fits);
        let last = message.last_version.filter(|_| message.received.is_none());
        let last = last.unwrap_or(now.version);
        let is_undone = || fits_until(now.version) && self.may_be_unsaved(run, message.published);
        if !fits_until(last) && !run.exemptions.excuses(Exemption::SkipUndone, is_undone()) {
            let detail = format!(
                "{what} ({}) arrived with {got}, but the session had {}",
                message.publication,
                describe(&self.versions[message.first_version..=last])
            );
            return Err(Failure::safety(OPTIONS, detail).since(message.published.at));
        }
        self.messages[number].received = Some((now, got));
        Ok(())
    }

    /// Checks a delivery of the retained message.
    pub fn on_retained(&mut self, run: &Run, got: Delivery) -> Result<(), Failure> {
        let now = self.now(run);
        let fits = |form: Form| form == got.form || got.dup && form.qos == got.form.qos;
        let mut requests = self.retained.iter().rev();
        let Some((&version, request)) = requests.find(|(_, request)| fits(request.form)) else {
            let detail = format!(
                "the retained message arrived with {got}, which no SUBSCRIBE asked for; the session has {}",
                describe(&[self.subscription()])
            );
            return Err(Failure::safety(RETAINED, detail));
        };
        let copies = &request.received;
        let resent = copies.iter().position(|copy| self.is_resend(*copy, got));
        // After a crash, each copy may be repeated once on the next connection.
        let repeated = (copies.iter()).rposition(|(at, _)| at.connection < self.connection);
        let repeated = repeated.or(copies.len().checked_sub(1));
        let earlier = resent.or(repeated.filter(|_| request.copies_left == 0));
        if let Some(index) = earlier {
            self.check_repeat(run, RETAINED, "the retained message", copies[index], got)?;
        }
        let request = self.retained.get_mut(&version).expect("it was just found");
        match earlier {
            Some(index) => request.received[index] = (now, got),
            None => {
                request.copies_left = request.copies_left.saturating_sub(1);
                request.received.push((now, got));
            }
        }
        Ok(())
    }

    /// Checks that the acknowledged messages have arrived, now that a later marker has.
    pub fn on_marker(&mut self) -> Result<(), Failure> {
        let version = self.version();
        for number in 0..self.messages.len() {
            let message = &self.messages[number];
            if !message.is_acked || message.last_version.is_some() {
                continue;
            }
            let forms = (message.first_version..).zip(self.forms(message, version));
            let is_due = forms.into_iter().all(|(version, form)| {
                let since = if version == message.first_version {
                    message.published.connection
                } else {
                    self.requested_on[&version]
                };
                form.is_some_and(|form| self.survives(form, since))
            });
            if is_due && message.received.is_none() {
                let detail = format!(
                    "message {number} ({}) was skipped, although the session had {}",
                    message.publication,
                    describe(&self.versions[message.first_version..])
                );
                return Err(Failure::safety(COMPLETE, detail).since(message.published.at));
            }
            self.messages[number].last_version = Some(version);
        }
        Ok(())
    }

    /// Whether the newest SUBSCRIBE must still get the retained message.
    pub fn awaits_retained(&self) -> bool {
        let request = self.retained.get(&self.version());
        request.is_some_and(|it| it.received.is_empty() && self.survives(it.form, it.connection))
    }

    /// Whether a message must arrive that became due during `connection`. QoS 0 ends with it.
    fn survives(&self, form: Form, connection: u32) -> bool {
        form.qos > QoS::AtMostOnce || connection == self.connection
    }

    /// How each version up to `last` delivers `message`, if it does.
    fn forms(&self, message: &Message, last: usize) -> impl Iterator<Item = Option<Form>> {
        let publication = message.publication;
        let versions = self.versions[message.first_version..=last].iter();
        versions.map(move |version| {
            let Subscription { options, id } = (*version)?;
            (!(options.no_local && publication.is_own)).then_some(Form {
                qos: options.qos.min(publication.qos),
                retain: options.retain_as_published && publication.retain,
                id,
            })
        })
    }

    /// Whether `got` continues the exchange of an earlier delivery, as MQTT requires after a resume.
    fn is_resend(&self, (moment, earlier): (Moment, Delivery), got: Delivery) -> bool {
        got.dup
            && moment.connection < self.connection
            && (got.packet_id, got.form.qos) == (earlier.packet_id, earlier.form.qos)
            && (got.form.qos == QoS::AtLeastOnce || self.unreleased.contains(&got.packet_id))
    }

    fn check_repeat(
        &self,
        run: &Run,
        property: &str,
        what: &str,
        (moment, earlier): (Moment, Delivery),
        got: Delivery,
    ) -> Result<(), Failure> {
        // A later SUBACK or UNSUBACK on that connection has waited for a snapshot with the delivery.
        let mut later_acks = self.acked_on.range(moment.version + 1..);
        let is_saved = later_acks.any(|(_, connection)| *connection == moment.connection);
        let may_repeat = match earlier.form.qos {
            // The snapshot can still have the scan for retained messages as pending. If a SUBSCRIBE raises
            // the QoS, the session is saved before the messages that were queued with QoS 0 are sent.
            QoS::AtMostOnce => {
                let requested = self.versions[moment.version].map(|it| it.options.qos);
                property == RETAINED
                    || requested > Some(QoS::AtMostOnce) && got.form.qos > QoS::AtMostOnce
            }
            QoS::AtLeastOnce => true,
            QoS::ExactlyOnce => false,
        };
        let is_unsaved = || may_repeat && !is_saved && self.may_be_unsaved(run, moment);
        if self.is_resend((moment, earlier), got)
            || run
                .exemptions
                .excuses(Exemption::SessionNotSaved, is_unsaved())
        {
            return Ok(());
        }
        let detail = format!("{what} arrived with {earlier}, and again with {got}");
        Err(Failure::safety(property, detail).since(moment.at))
    }

    /// Whether the session may have been resumed in a state from before `moment`.
    fn may_be_unsaved(&self, run: &Run, moment: Moment) -> bool {
        let last_fault = run.faults.last_active(&run.cluster, |_| true);
        moment.connection < self.connection
            && (last_fault >= Some(moment.at.saturating_sub(RECOVERY_TIME))
                || moment.coordinator_epochs != self.now(run).coordinator_epochs)
    }

    fn now(&self, run: &Run) -> Moment {
        let metadata = run.cluster.latest_metadata();
        let topic = metadata.as_ref().and_then(|it| it.topic(SESSIONS_TOPIC));
        let partitions = topic.into_iter().flat_map(|it| &it.partitions);
        Moment {
            at: exec::now(),
            connection: self.connection,
            version: self.version(),
            coordinator_epochs: partitions.map(|it| it.leader_epoch.0).sum(),
        }
    }
}
