//! Clients that send identical records and MQTT messages several times; each must be stored.
//!
//! The other checkers identify a record by its unique value, so they would not notice deduplication
//! by content. This one counts. It therefore also holds while the reconfigurer moves the messages
//! to another topic or adds partitions.

mod mqtt;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use highwater_timeline::Subject;
use kafka_protocol::messages::ApiKey;
use rand_chacha::rand_core::Rng;

use crate::client::direct::{DirectClient, partition_count, record};
use crate::client::records::ProducerSequence;
use crate::exec;
use crate::history::{EPOCH_MS, Failure};
use crate::keys::{Fields, Table};
use crate::mutant::Mutant;
use crate::plan::{Plan, Setup, WorkloadPlan, one_of};
use crate::run::{Phase, Run, Workload};

const NAME: &str = "repeater";

/// The topics of the clients.
pub(crate) const TOPICS: [&str; 2] = ["repeats.a", "repeats.b"];

/// The mapping rules between which the reconfigurer changes. The brokers start with the first.
pub(crate) const RULES: [&str; 4] = [
    "$repeats/# -> repeats.a",
    "$repeats/# -> repeats.b",
    "$repeats/+/x -> repeats.a hash 2",
    "$repeats/a/x -> repeats.b hash 3, $repeats/# -> repeats.a",
];

/// How often each value is sent.
const REPEAT_COUNT: usize = 3;

const PAUSE: Duration = Duration::from_millis(300);

/// How many copies of one value were sent and acknowledged. An idempotent retry is not a copy.
#[derive(Clone, Copy, Debug, Default)]
struct Copies {
    sent: usize,
    acked: usize,
}

/// The copies of each value.
#[derive(Default)]
struct Ledger(RefCell<BTreeMap<String, Copies>>);

impl Ledger {
    fn update(&self, value: &str, change: impl FnOnce(&mut Copies)) {
        change(self.0.borrow_mut().entry(value.to_owned()).or_default());
    }
}

/// Writes with both protocols until the faults end, and then counts what is stored.
pub(crate) async fn run(run: Rc<Run>) {
    let ledger = Rc::new(Ledger::default());
    run.spawn(
        mqtt::NAME.to_owned(),
        mqtt::run(Rc::clone(&run), Rc::clone(&ledger)),
    );
    let mut client = DirectClient::new(&run, NAME);
    produce(&mut client, &ledger).await;
    while run.phase.get() == Phase::Drain {
        exec::sleep(PAUSE).await;
        if run.busy.borrow().contains(mqtt::NAME) {
            continue;
        }
        match count_stored(&mut client).await {
            Ok(stored) => return check(&run, &ledger, &stored),
            Err(error) => run.log_error(NAME, &error),
        }
    }
}

async fn produce(client: &mut DirectClient, ledger: &Ledger) {
    let run = Rc::clone(&client.run);
    let rng = &mut stream(run.plan.seed, NAME);
    for round in (0..).take_while(|_| run.phase.get() == Phase::Faults) {
        exec::sleep(PAUSE).await;
        let topic = one_of(rng, &TOPICS);
        let index = (rng.next_u64() % partition_count(&run, topic) as u64) as i32;
        let is_idempotent = chance(rng, 500) || run.plan.duplicates_requests(ApiKey::Produce);
        let producer = if is_idempotent {
            client.init_idempotence().await
        } else {
            Ok(ProducerSequence::NONE)
        };
        let Ok(mut producer) = producer else { continue };
        let value = format!("record {round}");
        let batch = vec![record("key", Some(&value), EPOCH_MS); one_of(rng, &[1, 2])];
        for _ in 0..REPEAT_COUNT {
            ledger.update(&value, |copies| copies.sent += batch.len());
            while let Err(error) = client.produce((topic, index), &batch, producer, None).await {
                run.log_error(NAME, &error);
                if run.phase.get() != Phase::Faults {
                    return;
                }
                if !is_idempotent {
                    ledger.update(&value, |copies| copies.sent += batch.len());
                }
                exec::sleep(PAUSE).await;
            }
            ledger.update(&value, |copies| copies.acked += batch.len());
            if is_idempotent && run.plan.mutant != Some(Mutant::DedupByContent) {
                producer.sequence += batch.len() as i32;
            }
            exec::sleep(PAUSE).await;
        }
        run.marks.add("workload.record-repeated");
    }
}

async fn count_stored(client: &mut DirectClient) -> Result<BTreeMap<String, usize>, ClientError> {
    let mut stored = BTreeMap::new();
    for topic in TOPICS {
        for index in 0..partition_count(&client.run, topic) {
            // A new leader's high watermark may lag, so read up to a record of this reader.
            let last = [record("end", None, EPOCH_MS)];
            let end = client
                .produce((topic, index), &last, ProducerSequence::NONE, None)
                .await?;
            let mut next = 0;
            let records = client.read((topic, index), &mut next).await?;
            if next < end {
                return Err(ClientError::TimedOut);
            }
            for value in records.iter().filter_map(|record| record.value.as_ref()) {
                *stored
                    .entry(String::from_utf8_lossy(value).into_owned())
                    .or_default() += 1;
            }
        }
    }
    Ok(stored)
}

fn check(run: &Run, ledger: &Ledger, stored: &BTreeMap<String, usize>) {
    let ledger = ledger.0.borrow();
    for value in ledger.keys().chain(stored.keys()) {
        let Copies { sent, acked } = ledger.get(value).copied().unwrap_or_default();
        let count = stored.get(value).copied().unwrap_or(0);
        if !(acked..=sent).contains(&count) {
            return run.fail(Failure::safety(
                "repeated payloads: each acknowledged copy is stored, once",
                format!(
                    "{value:?} has {count} stored copies, of {sent} sent and {acked} acknowledged"
                ),
            ).about(Subject::default().value(value.as_bytes())));
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct RepeaterPlan;

impl WorkloadPlan for RepeaterPlan {
    fn draw(_: &mut Plan, _: &mut SimRng) -> Option<Self> {
        // The reconfigurer adds it.
        None
    }

    fn parse(file: &Fields<'_>, _: &mut Plan) -> Result<Option<Self>, String> {
        Ok(file.has_client("repeater")?.then_some(Self))
    }

    fn write(&self) -> Vec<Table> {
        vec![Table::client("repeater")]
    }

    fn configure(&self, _: &Plan, setup: &mut Setup) {
        setup.hubs = setup.hubs.max(1);
        setup.has_unmappable_records = true;
        setup.mapping_rules.push(RULES[0].to_owned());
        for name in TOPICS {
            setup.add_topic(name, 1, Vec::new());
        }
    }
}

impl Workload for RepeaterPlan {
    fn start(&self, run: &Rc<Run>) {
        run.spawn("repeater".to_owned(), self::run(Rc::clone(run)));
    }
}
