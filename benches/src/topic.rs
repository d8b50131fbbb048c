//! The topic of a workload, and the `create-topics` workload.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use highwater_client::kafka::{
    self, Client, ClientError, Cluster, ClusterLookup, ConfigResource, OffsetSpec, TopicLookup,
};
use highwater_client::load::Offsets;
use highwater_client::login::Login;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};

use crate::client::{SILENCE_LIMIT, connect, resolve};
use crate::{LoadError, Report, Target};

const TOPIC_EXISTS: i16 = 36;

/// A topic whose partitions all have a leader.
pub struct Topic {
    cluster: Cluster,
    pub metadata: kafka::Topic,
    /// Each leader with its partitions, in ascending order.
    pub leaders: Vec<(SocketAddr, Vec<i32>)>,
}

impl Topic {
    /// Looks up the topic once. A missing topic is auto-created if the broker allows it.
    pub fn find(client: &mut Client, name: &str) -> Result<Self, LoadError> {
        let (cluster, metadata) = client.topic(name, true)?;
        metadata.partition(0)?;
        let mut leaders = Vec::new();
        for (address, partitions) in cluster.leaders(&metadata)? {
            leaders.push((resolve(address)?, partitions));
        }
        Ok(Self {
            cluster,
            metadata,
            leaders,
        })
    }

    /// Waits until every leader has assumed leadership, and returns the end offsets too.
    pub fn wait(bootstrap: &str, name: &str) -> Result<(Self, Offsets), LoadError> {
        let deadline = Instant::now() + SILENCE_LIMIT;
        let mut client = admin(bootstrap)?;
        loop {
            // Metadata names a leader of a new partition before that broker leads it.
            let found = Self::find(&mut client, name).and_then(|topic| {
                let ends = topic.offsets(&mut client, OffsetSpec::End)?;
                Ok((topic, ends))
            });
            let is_retriable = matches!(&found, Err(LoadError::Client(it)) if it.is_retriable());
            if !is_retriable || Instant::now() > deadline {
                return found;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Resolves `spec` in all partitions.
    pub fn offsets(&self, client: &mut Client, spec: OffsetSpec) -> Result<Offsets, ClientError> {
        let all: Vec<i32> = self.metadata.partitions.iter().map(|it| it.index).collect();
        client.offsets_once(&self.cluster, &self.metadata, &all, spec)
    }

    pub fn leader(&self, partition: i32) -> SocketAddr {
        let found = self.leaders.iter().find(|(_, it)| it.contains(&partition));
        found.expect("the partition exists").0
    }
}

/// Connects a client for the requests that prepare and verify a load.
pub fn admin(bootstrap: &str) -> Result<Client, ClientError> {
    Client::connect(&[bootstrap.to_owned()], &Login::default())
}

#[derive(clap::Args, Debug)]
pub struct CreateArguments {
    #[command(flatten)]
    target: Target,
    /// Number of topics; if more than one, the names are numbered
    #[arg(long, default_value_t = 1)]
    topics: usize,
    /// Topics per request
    #[arg(long, default_value_t = 100)]
    topics_per_request: usize,
    /// Partitions per topic
    #[arg(long, default_value_t = 1)]
    partitions: i32,
    /// Replication factor
    #[arg(long, default_value_t = 1)]
    replicas: i16,
    /// Config to set on each topic
    #[arg(long = "config", value_name = "KEY=VALUE")]
    configs: Vec<String>,
    /// Delete existing topics with these names first
    #[arg(long)]
    delete: bool,
}

/// Measures the creation of topics.
pub fn run(load: &CreateArguments) -> Result<Report, LoadError> {
    let bootstrap = &load.target.bootstrap;
    let names: Vec<String> = match load.topics {
        1 => vec![load.target.topic.clone()],
        count => (0..count)
            .map(|at| format!("{}-{at}", load.target.topic))
            .collect(),
    };
    if load.delete {
        names.iter().try_for_each(|name| delete(bootstrap, name))?;
    }
    let start = Instant::now();
    for some in names.chunks(load.topics_per_request.max(1)) {
        create(
            bootstrap,
            some,
            (load.partitions, load.replicas),
            &load.configs,
        )?;
    }
    let answered = start.elapsed();
    for name in &names {
        Topic::wait(bootstrap, name)?;
    }
    let led = start.elapsed();
    let partitions = names.len() as f64 * f64::from(load.partitions);
    let mut report = Report::new("create-topics");
    report
        .count("topics", names.len() as u64)
        .number("answered_ms", answered.as_secs_f64() * 1e3, "ms")
        .number("led_ms", led.as_secs_f64() * 1e3, "ms")
        .number(
            "partitions_s",
            partitions / answered.as_secs_f64(),
            "partitions/s",
        );
    Ok(report)
}

/// Creates `topics` in one request, each with `partitions` partitions of `replicas` replicas.
/// Existing topics are left unchanged. `configs` are `key=value`.
///
/// # Errors
/// [`LoadError::Client`] with the first error, [`LoadError::Usage`] for a bad config.
pub fn create(
    bootstrap: &str,
    topics: &[String],
    (partitions, replicas): (i32, i16),
    configs: &[String],
) -> Result<(), LoadError> {
    let mut settings = Vec::new();
    for pair in configs {
        let (key, value) = split_config(pair)?;
        let setting = CreatableTopicConfig::default().with_name(key.into());
        settings.push(setting.with_value(value.map(Into::into)));
    }
    let creatable = |topic: &String| {
        CreatableTopic::default()
            .with_name(TopicName(topic.clone().into()))
            .with_num_partitions(partitions)
            .with_replication_factor(replicas)
            .with_configs(settings.clone())
    };
    let request = CreateTopicsRequest::default()
        .with_topics(topics.iter().map(creatable).collect())
        .with_timeout_ms(60_000);
    let answer = connect(resolve(bootstrap)?)?.call_in_version(&request, 5)?;
    for topic in answer.topics {
        if topic.error_code != TOPIC_EXISTS {
            ClientError::check("create topics", topic.error_code, None)?;
        }
    }
    Ok(())
}

fn split_config(pair: &str) -> Result<(String, Option<String>), LoadError> {
    let (key, value) = pair
        .split_once('=')
        .ok_or_else(|| LoadError::Usage(format!("{pair:?} is not of the form key=value")))?;
    Ok((key.to_owned(), Some(value.to_owned())))
}

/// Sets `configs`, each `key=value`, on `topic`.
pub fn set_configs(bootstrap: &str, topic: &str, configs: &[String]) -> Result<(), LoadError> {
    if configs.is_empty() {
        return Ok(());
    }
    let changes: Result<Vec<_>, _> = configs.iter().map(|it| split_config(it)).collect();
    Ok(admin(bootstrap)?.alter_configs(ConfigResource::Topic(topic), &changes?)?)
}

/// Deletes `topic`; succeeds if it does not exist.
pub fn delete(bootstrap: &str, topic: &str) -> Result<(), LoadError> {
    match admin(bootstrap)?.delete_topic(topic) {
        Err(error) if !error.is_unknown_topic() => Err(error.into()),
        _ => Ok(()),
    }
}
