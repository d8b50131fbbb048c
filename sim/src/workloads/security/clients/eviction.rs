//! A modest user holds idle producers and transactional ids while a greedy one makes the brokers evict.
//!
//! In each round the greedy user opens a transaction, creates more entries of both kinds than a broker
//! keeps, and then takes the rest of the memory. Its own oldest entries show when eviction begins. The
//! clients of the other workloads hold too little to be evicted, and their own checkers apply.

mod holder;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_runtime::task::{LocalBoxFuture, join_all, select_biased};
use highwater_runtime::{Charge, Table};
use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;
use highwater_types::{MemoryClass, MemoryKind, Principal};
use kafka_protocol::messages::ApiKey;

use self::holder::{Entry, Holder};
use super::users::User;
use crate::exec;
use crate::exemption::Exemption;
use crate::plan::up_to;
use crate::run::{Phase, Run};
use crate::workloads::security::check::Checker;
use crate::workloads::security::plan::Attack;

pub const NAME: &str = "eviction";

/// The topic of both users' producers.
pub const TOPIC: &str = "secure.eviction";

/// How many connections the greedy user has at once.
pub const CONNECTIONS: usize = 8;

const FAIR: &str = "fair eviction: state is taken only from the user who has the most";
const IDLE: &str = "fair eviction: state stays for producer.eviction.min.idle.ms";
const OPEN: &str = "fair eviction: an open transaction is never evicted";

/// `producer.eviction.min.idle.ms`. It is longer than the greedy user needs for its entries.
const IDLE_MIN: Duration = Duration::from_secs(2);

/// The rounding and drift of a broker's clock during that time.
const TOLERANCE: Duration = Duration::from_millis(10);

/// The transactional ids of one connection in a round; it creates twice as many producers. Together they
/// exceed the 1/32 of the limit on state that each kind keeps: 128 ids and 256 producers.
const IDS_PER_CONNECTION: usize = 18;

/// A round costs more CPU time than most other clients in a whole run.
const ROUNDS_MAX: usize = 2;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What outlasts a round.
#[derive(Default)]
struct State {
    modest: RefCell<Vec<Entry>>,
    /// The transactional ids that may have an open transaction.
    open_ids: RefCell<Vec<String>>,
    id_count: Cell<u16>,
    /// Whether the modest user's entries were found after an eviction.
    is_judged: Cell<bool>,
}

/// The settings that the brokers need.
pub fn broker_settings() -> [(&'static str, String); 2] {
    let (key, limit) = Attack::Members.limit();
    let idle_ms = IDLE_MIN.as_millis().to_string();
    [
        (key, limit.to_string()),
        ("producer.eviction.min.idle.ms", idle_ms),
    ]
}

/// The clients of both users.
pub struct Eviction {
    checker: Rc<Checker>,
    greedy: Holder,
    modest: Holder,
}

impl Eviction {
    pub fn new(checker: &Rc<Checker>) -> Self {
        Self {
            checker: Rc::clone(checker),
            greedy: Holder::new(checker, User::Greedy),
            modest: Holder::new(checker, User::Modest),
        }
    }

    /// Creates the modest user's entries, which are then the oldest of all.
    pub async fn set_up(&mut self) -> Result<(), ClientError> {
        let run = &self.checker.run;
        let id = self.modest.add_id(next_id(run)).await?;
        let producer = self.modest.add_producer().await?;
        run.state::<State>().modest.replace(vec![id, producer]);
        Ok(())
    }

    /// Runs rounds until the faults end.
    pub async fn run(mut self) {
        let run = Rc::clone(&self.checker.run);
        let rounds = async {
            let (rng, mut count) = (&mut stream(run.plan.seed, NAME), 0);
            while count < ROUNDS_MAX {
                exec::sleep(up_to(rng, run.plan.safety / 4)).await;
                match self.round().await {
                    Ok(()) => count += 1,
                    Err(error) => run.log_error(NAME, &error),
                }
            }
        };
        let end = async {
            while run.phase.get() == Phase::Faults {
                exec::sleep(super::BACKOFF).await;
            }
        };
        select_biased(end, rounds).await;
        // The final checks of other workloads wait for the end of all transactions.
        while let Err(error) = self.abort_transactions().await {
            run.log_error(NAME, &error);
            exec::sleep(super::BACKOFF).await;
        }
    }

    /// Runs a round unless one has seen an eviction, checks the modest user, and aborts the transactions.
    pub async fn finish(&mut self) -> Result<(), ClientError> {
        let run = Rc::clone(&self.checker.run);
        let state = run.state::<State>();
        if !state.is_judged.get() {
            self.round().await?;
        }
        self.check_modest().await?;
        self.abort_transactions().await
    }

    async fn abort_transactions(&mut self) -> Result<(), ClientError> {
        let open_ids = &self.checker.run.state::<State>().open_ids;
        let last = || open_ids.borrow().last().cloned();
        while let Some(id) = last() {
            self.greedy.add_id(id).await?;
            open_ids.borrow_mut().pop();
        }
        Ok(())
    }

    /// Fails only before the greedy user has created its many entries.
    async fn round(&mut self) -> Result<(), ClientError> {
        let run = Rc::clone(&self.checker.run);
        let id = next_id(&run);
        run.state::<State>().open_ids.borrow_mut().push(id.clone());
        let open = self.greedy.open_transaction(id).await?;
        let mut oldest = vec![
            self.greedy.add_id(next_id(&run)).await?,
            self.greedy.add_producer().await?,
        ];
        let flood = |_| -> LocalBoxFuture<'_, _> { Box::pin(flood(&self.checker)) };
        let results = join_all((0..CONNECTIONS).map(flood).collect()).await;
        for error in results.into_iter().filter_map(Result::err) {
            run.log_error(NAME, &error);
        }
        run.log(NAME, "the greedy user fills the memory".to_owned());
        let until = exec::now() + 2 * IDLE_MIN;
        let polls = async {
            while !oldest.is_empty() && exec::now() < until {
                exec::sleep(POLL_INTERVAL).await;
                if let Err(error) = self.poll(&open, &mut oldest).await {
                    run.log_error(NAME, &error);
                }
            }
        };
        select_biased(polls, fill_memory(&run)).await;
        Ok(())
    }

    /// Asks for more room, and checks what is left. Removes the evicted entries from `oldest`.
    async fn poll(&mut self, open: &[Entry], oldest: &mut Vec<Entry>) -> Result<(), ClientError> {
        let run = Rc::clone(&self.checker.run);
        // Each starts a pass of the evictor, and is rejected unless that has made room.
        let _ = self.greedy.add_id(next_id(&run)).await;
        let _ = self.greedy.add_producer().await;
        let count = oldest.len();
        for index in (0..count).rev() {
            if !self.greedy.has(&oldest[index]).await? {
                let entry = oldest.remove(index);
                let age = exec::now() - entry.requested_at;
                let what = format!("the greedy user's {entry} is gone after {age:.3?}");
                run.log(NAME, what.clone());
                if age + TOLERANCE < IDLE_MIN {
                    self.checker.fail(IDLE, what, entry.requested_at);
                }
            }
        }
        for entry in open {
            if !self.greedy.has(entry).await? && !is_aborted(&run, entry) {
                let what = format!("the {entry} of an open transaction is gone");
                self.checker.fail(OPEN, what, entry.requested_at);
            }
        }
        self.check_modest().await?;
        if oldest.len() < count {
            run.marks.add("workload.second-user-at-eviction");
            run.state::<State>().is_judged.set(true);
        }
        Ok(())
    }

    async fn check_modest(&mut self) -> Result<(), ClientError> {
        let entries = self.checker.run.state::<State>().modest.borrow().clone();
        for entry in entries {
            if !self.modest.has(&entry).await? {
                let what = format!("the modest user's only {entry} is gone");
                self.checker.fail(FAIR, what, entry.requested_at);
            }
        }
        Ok(())
    }
}

/// Whether something may have aborted the transaction of `entry`, after which it is idle.
fn is_aborted(run: &Run, entry: &Entry) -> bool {
    let is_recovered = run.recovered_at.get() >= Some(entry.requested_at);
    let is_duplicated = run.plan.duplicates_requests(ApiKey::InitProducerId);
    (run.exemptions).excuses(Exemption::AbortedByRecovery, is_recovered)
        || (run.exemptions).excuses(Exemption::LateRequest, is_duplicated)
}

/// A new transactional id. All have the same coordinator.
fn next_id(run: &Run) -> String {
    let count = &run.state::<State>().id_count;
    super::greedy::name_of(count.replace(count.get() + 1))
}

async fn flood(checker: &Rc<Checker>) -> Result<(), ClientError> {
    let mut greedy = Holder::new(checker, User::Greedy);
    for _ in 0..IDS_PER_CONNECTION {
        greedy.add_id(next_id(&checker.run)).await?;
    }
    for _ in 0..2 * IDS_PER_CONNECTION {
        greedy.add_producer().await?;
    }
    Ok(())
}

/// Charges the greedy user for all the room that each broker has for state, until this is dropped.
async fn fill_memory(run: &Run) {
    let mut charges = BTreeMap::<_, Charge>::new();
    loop {
        for (node, broker) in run.cluster.brokers() {
            let account = broker.limit_monitor().memory();
            let process = (node.number(), node.incarnation());
            let charge = charges.entry(process).or_insert_with(|| {
                let greedy = Principal::user(User::Greedy.name());
                Table::unmonitored(MemoryKind::MqttRetained, account).charge(&greedy, 0)
            });
            let others = account.class_used(MemoryClass::State) - charge.amount();
            charge.resize(account.state_limit().saturating_sub(others));
        }
        exec::sleep(POLL_INTERVAL / 5).await;
    }
}
