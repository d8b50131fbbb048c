//! Restores a backup onto a new machine, and checks what a broker serves from it.
//!
//! The machine has a clock of its own, so the original cluster is paused meanwhile.

use std::time::Duration;

use highwater_metadata::state::RETAINED_TOPIC;
use highwater_protocol_mqtt::{Connect, Packet, Properties, Version};
use highwater_recovery::{RestoreOptions, restore};
use highwater_runtime::task::timeout;
use highwater_testbed::{KafkaClient, MqttClient, NodeConfig, TestBroker, TestRuntime};
use highwater_types::{ClusterLevel, LevelRange, StateKind};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{ApiKey, FetchResponse, OffsetFetchRequest, OffsetFetchResponse};

use super::restored_metadata;
use crate::client::records::decode_batches;
use crate::client::request::fetch_topic;
use crate::client::wire;
use crate::cluster::{OFFSETS_TOPIC, SESSIONS_TOPIC};
use crate::history::{Failure, ReadRecord};
use crate::plan::release;
use crate::plan::store::URL;
use crate::run::backup::{Backup, PartitionCopy};
use crate::run::{CheckInput, Run};
use crate::workloads::keyed::clients::fetch::{READ_COMMITTED, committed_records};
use crate::workloads::mqtt::MqttPlan;
use crate::workloads::mqtt::clients::TOPICS;
use crate::workloads::upgrade::known_level;

const COMPLETES: &str = "restore progress: a listed backup is restored, and a broker serves it";
const RECORDS: &str = "restore: consumers get exactly the committed records of the backup";
const OFFSETS: &str = "restore: groups continue at the offsets of the backup";
const PUBLISHES: &str = "restore: the new QoS 2 messages of a stored session are stored";
const LIMIT: Duration = Duration::from_secs(60);

pub(super) fn check(run: &Run, evidence: &CheckInput<'_>, backup: &Backup) -> Result<(), Failure> {
    let objects = run.cluster.objects().direct();
    let machine = TestRuntime::new(!run.plan.seed)
        .with_objects(&objects)
        .machine(1);
    // Until the upgrade is finalized, the old release must be able to restore every backup.
    let level = known_level(run);
    let options = RestoreOptions {
        supported: LevelRange::up_to(level),
        backup: Some(backup.id),
        ..run.plan.restore_options()
    };
    let restored = machine.block_on(restore(&machine, &options, &|_, _| true));
    let mut machine = machine.power_loss(Default::default());
    // Incarnation ids are random in production, but here each disk counts them from 1. The restored
    // broker must not reuse one that the MQTT sessions in the backup have stored.
    while machine.incarnation() <= run.cluster.node(1).incarnation() {
        machine = machine.kill();
    }
    restored.map_err(|error| backup.failure(COMPLETES, error.to_string()))?;
    let served = machine.block_on(timeout(
        &machine,
        LIMIT,
        Box::pin(serve(&machine, evidence, backup, level)),
    ));
    machine
        .kill()
        .take_log()
        .into_iter()
        .for_each(|line| run.log("restored", line));
    run.marks.add("workload.backup-restored");
    served.unwrap_or_else(|| Err(backup.failure(COMPLETES, format!("not done after {LIMIT:?}"))))
}

async fn serve(
    machine: &TestRuntime,
    evidence: &CheckInput<'_>,
    backup: &Backup,
    level_max: ClusterLevel,
) -> Result<(), Failure> {
    let level_max = level_max.to_string();
    let settings = [
        (release::LEVEL_MAX_KEY, level_max.as_str()),
        ("remote.storage.url", URL),
        ("mqtt.listeners", "0.0.0.0:1883"),
        ("log.cleaner.enable", "false"),
        ("journal.bytes", "0"),
        ("mqtt.sessions.topic.num.partitions", "2"),
    ];
    let broker = TestBroker::start(machine, NodeConfig::single_node(&settings)).await;
    for kind in StateKind::ALL {
        check_kind(&broker, evidence, backup, kind).await?;
    }
    for client in evidence
        .plan
        .get::<MqttPlan>()
        .into_iter()
        .flat_map(|it| &it.clients)
        .filter(|it| it.session.is_some() && it.publish.is_some())
    {
        let id = &client.client_id;
        publish(&broker, id)
            .await
            .map_err(|why| backup.failure(PUBLISHES, format!("{id}: {why}")))?;
    }
    Ok(())
}

/// Compares the restored state of one `kind` with the original's. For the kinds that are in a log, the
/// backup has been compared with the original, so it stands for it.
async fn check_kind(
    broker: &TestBroker,
    evidence: &CheckInput<'_>,
    backup: &Backup,
    kind: StateKind,
) -> Result<(), Failure> {
    let topic = match kind {
        // Consumers with `read_committed` see the outcome of each transaction, and each tombstone.
        StateKind::Transactions | StateKind::Deletions => return Ok(()),
        StateKind::Records => {
            for partition in evidence.plan.partitions() {
                let topic = evidence.plan.topic(partition);
                let may_expire = topic.retention_ms.or(topic.retention_bytes).is_some();
                if let Some(copy) = backup.copy_of(partition) {
                    check_records(broker, backup, copy, may_expire).await?;
                }
            }
            return Ok(());
        }
        StateKind::GroupOffsets => return check_offsets(broker, backup).await,
        StateKind::ShareGroups => OFFSETS_TOPIC,
        StateKind::RetainedMessages => RETAINED_TOPIC,
        StateKind::Sessions => SESSIONS_TOPIC,
        StateKind::TopicSettings
        | StateKind::GroupSettings
        | StateKind::Users
        | StateKind::Acls
        | StateKind::Quotas
        | StateKind::MappingRules
        | StateKind::Bridges
        | StateKind::Links
        | StateKind::BrokerSettings => {
            return restored_metadata::check(backup, &broker.metadata().state(), kind);
        }
    };
    let id = backup.metadata.topic(topic).map(|topic| topic.id);
    for copy in (backup.partitions.values()).filter(|copy| Some(copy.key.topic) == id) {
        check_records(broker, backup, copy, false).await?;
    }
    Ok(())
}

async fn check_records(
    broker: &TestBroker,
    backup: &Backup,
    copy: &PartitionCopy,
    may_expire: bool,
) -> Result<(), Failure> {
    let name = backup.metadata.partition_name(copy.key);
    let ((start, mut read), (expected, open)) = (consume(broker, copy).await, copy.records());
    if start != copy.offsets().start && !may_expire {
        let what = format!(
            "{name} starts at {start}, but the backup has {:?}",
            copy.offsets()
        );
        return Err(backup.failure(RECORDS, what));
    }
    // The tier knows the outcomes of its transactions without their markers.
    read.retain(|it| {
        it.offset < copy.offsets().end
            && !(it.offset < copy.copy.tiered.end.wire() && open.contains_key(&it.offset))
    });
    let read = (read.iter()).map(|it| {
        Some((
            it.offset,
            it.key.as_deref(),
            it.value.as_deref(),
            it.timestamp,
        ))
    });
    let expected = (expected.range(start..))
        .map(|(offset, it)| Some((*offset, it.key, it.value, it.timestamp)));
    let mut pairs = read.chain([None]).zip(expected.chain([None]));
    if let Some((read, expected)) = pairs.find(|(one, other)| one != other) {
        let [read, expected] = [read, expected].map(|it| it.map(|it| it.0));
        let what =
            format!("{name}: the record at {read:?} differs from the backup's at {expected:?}");
        return Err(backup.failure(RECORDS, what));
    }
    Ok(())
}

/// Checks what the coordinators return. An offset beyond the end of its partition is lowered.
async fn check_offsets(broker: &TestBroker, backup: &Backup) -> Result<(), Failure> {
    let mut client = KafkaClient::connect(broker.machine(), &broker.kafka_address()).await;
    for ((group, partition), (offset, _)) in backup.group_offsets() {
        let Some(copy) = backup.copy_of(partition) else {
            continue;
        };
        let topic = OffsetFetchRequestTopic::default()
            .with_name(wire::topic(&partition.topic_name()))
            .with_partition_indexes(vec![partition.partition]);
        let request = OffsetFetchRequest::default()
            .with_group_id(wire::text(group).into())
            .with_topics(Some(vec![topic]));
        let served = loop {
            client.send(ApiKey::OffsetFetch, 6, &request).await;
            let response: OffsetFetchResponse = client.receive(ApiKey::OffsetFetch, 6).await;
            let mut parts = response.topics.iter().flat_map(|topic| &topic.partitions);
            match parts.find(|part| response.error_code == 0 && part.error_code == 0) {
                Some(part) => break part.committed_offset,
                None => broker.machine().sleep(Duration::from_millis(100)).await,
            }
        };
        if served != offset && served != offset.min(copy.offsets().end) {
            let what =
                format!("group {group} has {served} in {partition}, and the backup {offset}");
            return Err(backup.failure(OFFSETS, what));
        }
    }
    Ok(())
}

/// Reads with `read_committed` to the end of `copy`. Returns the log start offset and the records.
async fn consume(broker: &TestBroker, copy: &PartitionCopy) -> (i64, Vec<ReadRecord>) {
    let mut client = KafkaClient::connect(broker.machine(), &broker.kafka_address()).await;
    let partition = broker
        .catalog()
        .with_key(copy.key)
        .cloned()
        .expect("every partition is restored");
    let (mut start, mut offset, mut records) = (0, 0, Vec::new());
    loop {
        let log_start = broker
            .tiers()
            .log_start(copy.key, partition.offsets().start)
            .wire();
        if log_start > offset {
            (start, offset, records) = (log_start, log_start, Vec::new());
        }
        if offset >= copy.offsets().end {
            return (start, records);
        }
        let mut request = fetch_topic(&partition.name().topic, offset, 1 << 20, 500);
        request.topics[0].partitions[0].partition = copy.key.partition as i32;
        client
            .send(
                ApiKey::Fetch,
                12,
                &request.with_isolation_level(READ_COMMITTED),
            )
            .await;
        let mut response: FetchResponse = client.receive(ApiKey::Fetch, 12).await;
        let part = response.responses.remove(0).partitions.remove(0);
        let batches =
            decode_batches(part.records.unwrap_or_default()).expect("the response is valid");
        let Some(next) = batches.last().map(|it| it.end) else {
            broker.machine().sleep(Duration::from_millis(100)).await;
            continue;
        };
        let aborted = part
            .aborted_transactions
            .iter()
            .flatten()
            .map(|it| (it.first_offset, it.producer_id.0));
        records.extend(
            committed_records(batches, aborted.collect())
                .into_iter()
                .filter(|it| it.offset >= offset),
        );
        offset = next;
    }
}

/// Resumes a session, and publishes to each topic. Every PUBREC must follow an append.
async fn publish(broker: &TestBroker, client_id: &str) -> Result<(), String> {
    let appended = || -> u64 {
        broker
            .catalog()
            .partitions()
            .filter(|it| it.name().topic.starts_with("mqtt."))
            .map(|it| it.offsets().end.0)
            .sum()
    };
    let mut client = MqttClient::open(broker.machine(), &broker.mqtt_address()).await;
    client.stop_acknowledging();
    client
        .send(Packet::Connect(Connect {
            version: Version::V5,
            is_bridge: false,
            clean_start: false,
            keep_alive_s: 0,
            properties: Properties::EMPTY,
            client_id,
            will: None,
            username: None,
            password: None,
        }))
        .await;
    let connack = client.next().await;
    for (topic, packet_id) in TOPICS.into_iter().zip(1..) {
        let before = appended();
        client.publish(topic, 2, packet_id).await;
        let response = loop {
            let next = client.next().await;
            if ["PUBREC", "DISCONNECT", "closed", "nothing"]
                .iter()
                .any(|it| next.starts_with(it))
            {
                break next;
            }
        };
        if appended() == before {
            return Err(format!(
                "after {connack}, a message to {topic} got {response} and was not appended"
            ));
        }
    }
    Ok(())
}
