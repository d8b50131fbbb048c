//! A client that exposes a Kafka topic to MQTT under changing prefixes, and hides it in between.
//!
//! A replay must deliver exactly the records that were written while the topic was exposed, each
//! under the prefix of that time.

use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_mqtt::Packet;
use highwater_sim_runtime::SimRng;
use highwater_testbed::ClientError;

use crate::client::configurer::Configurer;
use crate::client::direct::{DirectClient, record};
use crate::client::mqtt::MqttSocket;
use crate::client::retry::retry_requests;
use crate::exec;
use crate::history::{EPOCH_MS, Failure};
use crate::keys::{Fields, Table};
use crate::plan::{Plan, Setup, WorkloadPlan};
use crate::run::{Phase, Run, Workload};

const NAME: &str = "exposer";

const TOPIC: &str = "exposed";

const PAUSE: Duration = Duration::from_millis(300);

/// The brokers keep the last 64 versions of the rules.
const ROUNDS_MAX: i32 = 60;

/// Record keys, and what each adds to the topic name.
const KEYS: [(&str, &str); 2] = [("a/b", "/a/b"), ("a/#", "")];

const PROPERTY: &str = "exposed topics: a record keeps the rules that applied when it was written";

async fn run(run: Rc<Run>) {
    if let Err(failure) = write_and_replay(Rc::clone(&run)).await {
        run.fail(failure);
    }
}

async fn write_and_replay(run: Rc<Run>) -> Result<(), Failure> {
    let mut admin = Configurer::new(Rc::clone(&run), NAME);
    let mut client = DirectClient::new(&run, NAME);
    let mut producer = retry(&run, async || client.init_idempotence().await).await?;
    let mut expected = Vec::new();
    for round in (0..ROUNDS_MAX).take_while(|_| run.phase.get() == Phase::Faults) {
        let prefix = (round % 3 != 0).then(|| format!("$exposed/{round}"));
        let rules = Vec::from_iter(prefix.iter().map(|it| format!("{it} <- {TOPIC}"))).concat();
        while is_active(&run, &rules) != Some(true) {
            retry(&run, async || admin.set_rules(rules.clone()).await).await?;
            exec::sleep(PAUSE).await;
        }
        let batch = KEYS.map(|(key, _)| record(key, Some(&round.to_string()), EPOCH_MS));
        retry(&run, async || {
            client.produce((TOPIC, 0), &batch, producer, None).await
        })
        .await?;
        producer.sequence += batch.len() as i32;
        if let Some(prefix) = prefix {
            expected.extend(KEYS.map(|(_, levels)| format!("{prefix}/{TOPIC}{levels} {round}")));
        }
    }
    while run.phase.get() == Phase::Faults {
        exec::sleep(PAUSE).await;
    }
    let received = retry(&run, async || replay(&run).await).await?;
    if received != expected {
        let what = format!("a replay delivered {received:?}, expected {expected:?}");
        return Err(Failure::safety(PROPERTY, what));
    }
    Ok(())
}

async fn retry<T>(
    run: &Run,
    attempt: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<T, Failure> {
    retry_requests(run, Duration::MAX, PROPERTY, NAME, attempt).await
}

/// Whether `rules` apply to the next record; `None` while no broker is up.
fn is_active(run: &Run, rules: &str) -> Option<bool> {
    let state = run.cluster.latest_metadata()?;
    let active = state.mapping().rules();
    Some(active.to_string() == rules && state.partitions_to_map(active).is_empty())
}

/// The topic name and the payload of each message, until the broker has been silent for 5 s.
async fn replay(run: &Run) -> Result<Vec<String>, ClientError> {
    let mut socket = MqttSocket::open_subscriber(run, 1, "", "$replay/earliest/$exposed/#").await?;
    let mut received = Vec::new();
    while let Some(frame) = socket
        .receive_until(exec::now() + Duration::from_secs(5))
        .await?
    {
        if let Packet::Publish(it) = frame.decode()? {
            received.push(format!("{} {}", it.topic, it.payload.escape_ascii()));
        }
    }
    Ok(received)
}

#[derive(Clone, Debug)]
pub(super) struct ExposerPlan;

impl WorkloadPlan for ExposerPlan {
    fn draw(_: &mut Plan, _: &mut SimRng) -> Option<Self> {
        // Only for scenarios: no other client, and no late request, may change the rules.
        None
    }

    fn parse(file: &Fields<'_>, _: &mut Plan) -> Result<Option<Self>, String> {
        Ok(file.has_client(NAME)?.then_some(Self))
    }

    fn write(&self) -> Vec<Table> {
        vec![Table::client(NAME)]
    }

    fn configure(&self, _: &Plan, setup: &mut Setup) {
        setup.hubs = setup.hubs.max(1);
        setup.add_topic(TOPIC, 1, Vec::new());
    }
}

impl Workload for ExposerPlan {
    fn start(&self, run: &Rc<Run>) {
        run.spawn(NAME.to_owned(), self::run(Rc::clone(run)));
    }
}
