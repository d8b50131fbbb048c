//! The clients of a run: producers, consumers, a group that commits, topics that come and go.

mod admin;
mod codec;
mod commits;
mod consumer;
mod delete_records;
mod fence;
mod finals;
mod group;
mod lookup;
mod probe;
mod producer;
mod reassignment;
mod records;
mod recreate;
mod route;
mod rules;
mod session;
mod single;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_disk::SimNet;
use highwater_types::LeaderEpoch;

use crate::client::ClientError;
use crate::exec;
use crate::history::{Failure, History, Place};
use crate::plan::{Durability, Plan};
use crate::runtime::Marks;
use crate::trace::{Event, Trace};
use crate::world::{CLIENTS, World};

pub(crate) use codec::CODECS;
pub use finals::{FinalLog, Finals};
pub(crate) use single::{Asks, Single};

/// The longest waits for a connection and for an answer: from a lone broker, and from a broker of a
/// cluster, where another one may take over.
const PATIENCE: [(Duration, Duration); 2] = [
    (Duration::from_secs(2), Duration::from_secs(8)),
    (Duration::from_millis(700), Duration::from_secs(4)),
];

/// How long after the next flush a failed sync may still take what was in memory.
const AILING: Duration = Duration::from_secs(2);

/// How far the run is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Clients work; faults strike.
    Faults,
    /// Faults are over: clients begin nothing new and must finish what they began.
    Drain,
    /// The run is over.
    Done,
}

/// What all clients share.
pub struct Workload {
    /// The run.
    pub plan: Plan,
    /// The brokers.
    pub world: Rc<World>,
    /// The clients' machine on the network.
    pub net: SimNet,
    /// Where events go.
    pub trace: Trace,
    /// What was done and learned.
    pub history: RefCell<History>,
    /// How far the run is.
    pub phase: Cell<Phase>,
    /// Faults are over, and no client moves replicas any more: each move copies a whole log.
    pub settles: Cell<bool>,
    /// What is known of the topic that is deleted and made again.
    pub recreated: RefCell<recreate::Recreated>,
    /// Rare events.
    pub marks: Marks,
    /// Clients that have not finished, by name.
    pub busy: RefCell<std::collections::BTreeSet<String>>,
    /// Brokers that have lost what only their memory held.
    forgetful: RefCell<std::collections::BTreeSet<u8>>,
    /// Brokers whose syncs were made to fail, and until when that may take records.
    ailing: RefCell<std::collections::BTreeMap<u8, Duration>>,
}

impl Workload {
    /// Clients of `world` for `plan`.
    pub fn new(plan: Plan, world: Rc<World>, trace: Trace, marks: Marks) -> Rc<Self> {
        Rc::new(Self {
            plan,
            net: world.net().machine(CLIENTS),
            world,
            trace,
            history: RefCell::new(History::default()),
            phase: Cell::new(Phase::Faults),
            settles: Cell::new(false),
            recreated: RefCell::default(),
            marks,
            busy: RefCell::default(),
            forgetful: RefCell::default(),
            ailing: RefCell::default(),
        })
    }

    /// Makes the plan's topics; the broker is up and nothing fails yet.
    ///
    /// # Errors
    /// A liveness failure when the broker does not do it in time.
    pub async fn set_up(self: &Rc<Self>) -> Result<(), Failure> {
        admin::create_planned_topics(self).await
    }

    /// Starts every client.
    pub fn start(self: &Rc<Self>) {
        for (number, plan) in self.plan.producers.iter().enumerate() {
            let producer = producer::Producer::new(self.clone(), number as u16, plan.clone());
            self.spawn(format!("prod{number}"), producer.run());
        }
        for number in 0..self.plan.consumers {
            let consumer = consumer::Consumer::new(self.clone(), number);
            self.spawn(format!("cons{number}"), consumer.run());
        }
        if self.plan.commits {
            self.spawn("commits".to_owned(), commits::run(self.clone()));
        }
        for number in 0..self.plan.members {
            let member = group::Member::new(self.clone(), number);
            self.spawn(format!("memb{number}"), member.run());
        }
        if self.plan.topics.iter().any(|topic| topic.trims) {
            self.spawn("trim".to_owned(), delete_records::run(self.clone()));
        }
        self.spawn("lookup".to_owned(), lookup::run(self.clone()));
        if self.plan.recreate {
            self.spawn("again".to_owned(), recreate::run(self.clone()));
            self.spawn("rprod".to_owned(), recreate::produce(self.clone()));
        }
        if self.plan.churn {
            self.spawn("admin".to_owned(), admin::churn(self.clone()));
        }
        if self.plan.moves {
            self.spawn("moves".to_owned(), reassignment::run(self.clone()));
        }
        if self.plan.rules {
            self.spawn("rules".to_owned(), rules::run(self.clone()));
        }
    }

    fn spawn(self: &Rc<Self>, name: String, client: impl Future<Output = ()> + 'static) {
        self.busy.borrow_mut().insert(name.clone());
        let workload = self.clone();
        exec::spawn(async move {
            client.await;
            workload.busy.borrow_mut().remove(&name);
        });
    }

    /// Reads everything back with fresh clients.
    ///
    /// # Errors
    /// A liveness failure when the broker does not answer in time.
    pub async fn read_back(self: &Rc<Self>) -> Result<Finals, Failure> {
        finals::read(self).await
    }

    /// Writes to every partition, which must work soon.
    ///
    /// # Errors
    /// A liveness failure when it does not.
    pub async fn probe(self: &Rc<Self>) -> Result<(), Failure> {
        probe::run(self).await
    }

    /// The broker `node` has acknowledged with acks=all: everything of `place` below `end` is
    /// committed.
    pub fn acknowledges(&self, node: u8, place: Place, end: i64) {
        if self.plan.forwards {
            // Another broker may have acknowledged it, in a leader epoch that this one does not
            // know.
            return;
        }
        // The answer does not name its leader epoch: it is not newer than the one that the broker
        // knows by now.
        if let Some(epoch) = self.world.epoch_at(node, place) {
            self.history.borrow_mut().confirms(place, epoch.0, end);
        }
    }

    /// The first property that was seen broken.
    pub fn broken(&self) -> Option<Failure> {
        self.history.borrow().failures.first().cloned()
    }

    /// Every partition of the plan.
    pub fn places(&self) -> Vec<Place> {
        self.plan.places().collect()
    }

    /// The replication factor of topics that are not in the plan.
    pub fn replication(&self) -> i16 {
        i16::from(self.plan.brokers.min(3))
    }

    /// Longest wait for a connection, and for an answer.
    pub fn patience(&self) -> (Duration, Duration) {
        PATIENCE[usize::from(!self.world.is_lone())]
    }

    /// When the topic of `place` acknowledges.
    pub fn durability(&self, place: Place) -> Durability {
        self.plan.topics[usize::from(place.topic)].durability
    }

    /// Whether nothing that `place` acknowledged or showed may be lost, whatever happened so far.
    pub fn is_durable(&self, place: Place) -> bool {
        // A lone broker may lose power at any time, and with it what only its memory holds.
        let is_kept = self.durability(place) == Durability::Fsync || !self.world.is_lone();
        is_kept && !self.may_lose(place)
    }

    /// Whether a fault so far may have taken what `place` acknowledged.
    pub fn may_lose(&self, place: Place) -> bool {
        if self.plan.topics[usize::from(place.topic)].unclean {
            // A client may see the unclean election before the next check of the brokers does.
            let state = self.world.partition(&place.topic_name(), place.partition);
            if state.is_some_and(|state| state.unclean > LeaderEpoch(0)) {
                return true;
            }
        }
        may_lose(&self.plan, &self.history.borrow(), place)
    }

    /// Syncs of `node` are about to fail. The next one may take what only the broker's memory
    /// holds, and so may a stop, even a clean one: until then this replica counts for nothing.
    pub fn note_failing_syncs(&self, node: u8) {
        let until = exec::now() + self.plan.flush + AILING;
        self.ailing.borrow_mut().insert(node, until);
        self.note_memory_lost(node);
    }

    /// While links are cut a broker may be unable to report what its disk lost: the time to do so
    /// begins when the links work again.
    pub fn wait_for_the_ailing(&self) {
        if self.world.net().has_cuts() {
            let now = exec::now();
            let mut ailing = self.ailing.borrow_mut();
            let waited_for = ailing.values_mut().filter(|until| **until > now);
            waited_for.for_each(|until| *until = (*until).max(now + AILING));
        }
    }

    /// Whether syncs of `node` have failed and the broker may not have reported yet what that took.
    pub fn is_ailing(&self, node: u8) -> bool {
        let ailing = self.ailing.borrow();
        ailing.get(&node).is_some_and(|until| exec::now() < *until)
    }

    /// The broker `node` loses what only its memory holds. Where no other replica is sure to have
    /// it, records acknowledged from memory may be gone.
    pub fn note_memory_lost(&self, node: u8) {
        if self.world.is_lone() {
            return;
        }
        let mut forgetful = self.forgetful.borrow_mut();
        forgetful.insert(node);
        for place in self.places() {
            // Records are safe while fewer replicas than `min.insync.replicas` have lost their
            // memory. Otherwise metadata cannot tell which replica still has them, and may elect
            // one that does not (KIP-966).
            let topic = &self.plan.topics[usize::from(place.topic)];
            let doubted = |other: &&u8| {
                **other == node || self.is_ailing(**other) || !self.world.is_in_sync(**other, place)
            };
            let replicas = forgetful
                .iter()
                .filter(|one| self.world.holds(**one, place));
            let kept_in = usize::from(topic.min_in_sync);
            let is_kept =
                replicas.filter(doubted).count() < kept_in && self.world.others_hold(node, place);
            if topic.durability == Durability::Replicated && !is_kept {
                self.history.borrow_mut().forgotten.insert(place);
            }
        }
    }

    /// The checkpoint of `node` may be useless: metadata may then declare that a partition lost
    /// records although its log is complete.
    pub fn note_checkpoint_doubtful(&self, node: u8) {
        let places = self.places().into_iter();
        let held = places.filter(|place| self.world.holds(node, *place));
        self.history.borrow_mut().doubted.extend(held);
    }

    /// The checkpoint of `node` is damaged.
    pub fn note_checkpoint_damaged(&self, node: u8) {
        self.note_checkpoint_doubtful(node);
        self.history.borrow_mut().blind.insert(node);
    }

    /// Whether the log of `place` may lose records at its start.
    pub fn shortens(&self, place: Place) -> bool {
        self.plan.topics[usize::from(place.topic)].shortens()
    }

    /// Adds what `client` did or learned to the trace.
    pub fn tell(&self, client: &str, what: String) {
        let event = Event::Client {
            client: client.into(),
            what: what.into(),
        };
        self.trace.add(exec::now(), event);
    }

    /// Notes a broken property.
    pub fn fail(&self, failure: Failure) {
        self.trace.add(
            exec::now(),
            Event::Fault(format!("BROKEN: {}", failure.property).into()),
        );
        self.trace.freeze();
        self.history.borrow_mut().failures.push(failure);
    }

    /// An exchange failed: only a malformed answer breaks a property.
    pub fn note(&self, client: &str, error: &ClientError) {
        self.tell(client, format!("{error:?}"));
        if let ClientError::Malformed(why) = error {
            let failure = Failure::safety("every answer can be decoded", why.clone());
            self.fail(failure);
        }
    }
}

/// Whether a fault may have taken what `place` acknowledged.
pub(crate) fn may_lose(plan: &Plan, history: &History, place: Place) -> bool {
    let topic = &plan.topics[usize::from(place.topic)];
    let has_forgotten = match plan.brokers {
        1 => !(history.power_losses.is_empty() && history.failed_syncs.is_empty()),
        _ => history.forgotten.contains(&place),
    };
    let is_forgotten = topic.durability == Durability::Replicated && has_forgotten;
    is_forgotten || topic.unclean && history.declared.contains(&place)
}

/// Error codes that a broker may answer while disks fail or it starts: try again.
pub(crate) fn is_retriable(code: i16) -> bool {
    // UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER,
    // REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS(_AFTER_APPEND), KAFKA_STORAGE_ERROR,
    // COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
    // NOT_CONTROLLER, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, OFFSET_NOT_AVAILABLE.
    [3, 5, 6, 7, 14, 15, 16, 19, 20, 41, 56, 74, 75, 78].contains(&code)
}
