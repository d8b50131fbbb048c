//! The temporary topic and mapping rule of `bench` and `demo`.

use std::thread;
use std::time::{Duration, Instant};

use highwater_client::kafka::{
    Client, ClientError, Cluster, ConfigResource, NewTopic, OffsetSpec, TIMEOUT, Topic,
};
use highwater_client::login::{Login, random_bytes};
use highwater_metadata::mapping::{RULES_SETTING, Rule, Rules};
use kafka_protocol::error::ResponseError;

use super::failure::Failure;
use super::map::await_rules;

/// The pause between two checks whether a new topic has leaders.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Records what a command has added to the cluster, so that it removes that and nothing else.
pub struct Scratch {
    /// A name that is unique to this run, for the topic and the first level of MQTT topic names.
    pub name: String,
    bootstrap: Vec<String>,
    login: Login,
    has_topic: bool,
    rule: Option<Rule>,
    /// The rules of the brokers' settings files, if this run or a concurrent one has overridden
    /// them. The last run to end removes the override.
    overridden: Option<String>,
}

impl Scratch {
    /// Chooses a name that starts with `prefix`, and creates nothing.
    pub fn new(prefix: &str, bootstrap: Vec<String>, login: &Login) -> Self {
        let [a, b, c] = random_bytes();
        Self {
            name: format!("{prefix}-{a:02x}{b:02x}{c:02x}"),
            bootstrap,
            login: login.clone(),
            has_topic: false,
            rule: None,
            overridden: None,
        }
    }

    /// Opens a new client of the cluster.
    pub fn connect(&self) -> Result<Client, ClientError> {
        Client::connect(&self.bootstrap, &self.login)
    }

    /// Creates the topic, and waits until all its partitions are served.
    pub fn create_topic(
        &mut self,
        client: &mut Client,
        partitions: i32,
        replicas: Option<i16>,
        configs: &[(String, String)],
    ) -> Result<(Cluster, Topic), Failure> {
        let topic = NewTopic {
            name: self.name.clone(),
            partitions: Some(partitions),
            replicas,
            configs: configs.to_vec(),
        };
        if let Err(error) = client.create_topic(&topic, false) {
            // Without a confirmation, a topic of this name is not known to be this command's.
            let is_unknown = error.is_retriable();
            let mut failure = Failure::from(error);
            if is_unknown {
                let note = format!("\nTopic {} may have been created.", self.name);
                failure.message.push_str(&note);
            }
            return Err(failure);
        }
        self.has_topic = true;
        let began = Instant::now();
        loop {
            let served = client
                .topic(&self.name, false)
                .and_then(|(cluster, topic)| {
                    let all: Vec<i32> = topic.partitions.iter().map(|it| it.index).collect();
                    client.offsets(&cluster, &topic, &all, OffsetSpec::End)?;
                    Ok((cluster, topic))
                });
            match served {
                Err(error)
                    if (error.is_retriable() || error.is_outage()) && began.elapsed() < TIMEOUT =>
                {
                    thread::sleep(POLL_INTERVAL);
                }
                served => {
                    let (cluster, topic) = served?;
                    // The bootstrap brokers may be down when the command ends.
                    for addr in cluster.brokers.values() {
                        if !self.bootstrap.contains(addr) {
                            self.bootstrap.push(addr.clone());
                        }
                    }
                    return Ok((cluster, topic));
                }
            }
        }
    }

    /// Maps `NAME/#` to `topic`, and waits until all brokers do. `names` are the MQTT topic names
    /// that the command uses.
    pub fn add_rule(
        &mut self,
        client: &mut Client,
        topic: &str,
        names: &[String],
    ) -> Result<(), Failure> {
        let rule = Rule::store(&format!("{}/#", self.name), topic, &[])?;
        let status = client.mapping(None)?;
        let is_static = status.configured.is_none();
        let before = status.configured.unwrap_or(status.active);
        let rules: Rules = before.parse()?;
        let overridden = match is_static {
            true => Some(before),
            false if rules.as_slice().iter().any(is_temporary) => Some(static_rules(client)?),
            false => None,
        };
        let is_hidden = names.iter().any(|name| rules.find(name).is_some());
        let mut after = rules.as_slice().to_vec();
        after.insert(if is_hidden { 0 } else { after.len() }, rule.clone());
        let (after, text) = (Rules::new(after)?.to_string(), rule.to_string());

        let owner = ConfigResource::AllBrokers;
        let added = match (is_hidden, overridden.is_some()) {
            // Only APPEND is atomic, but an earlier rule would take the messages.
            (true, _) => client.alter_configs(owner, &[(RULES_SETTING.to_owned(), Some(after))]),
            // The cluster-wide value replaces that of the settings files, so it must repeat it.
            // That also holds if a concurrent run has just removed the override.
            (false, true) => {
                let lasting = rules.as_slice().iter().filter(|it| !is_temporary(it));
                let items: Vec<_> = lasting.chain([&rule]).map(Rule::to_string).collect();
                client.append_config(owner, RULES_SETTING, &items.join(","))
            }
            (false, false) => client.append_config(owner, RULES_SETTING, &text),
        };
        if added.as_ref().err().is_none_or(ClientError::is_retriable) {
            self.rule = Some(rule);
            self.overridden = overridden;
        }
        added?;
        await_rules(client, &|active| active.split(',').any(|it| it == text))
    }

    /// Removes the rule and the topic, and returns `outcome`, the result of the command.
    ///
    /// # Errors
    /// That of `outcome`, or of the removal. The message names what remains.
    pub fn remove<T>(mut self, outcome: Result<T, Failure>) -> Result<T, Failure> {
        let Err(mut failure) = self.try_remove() else {
            return outcome;
        };
        failure.message = format!(
            "cannot clean up: {failure}\nTo finish, run:\n  {}",
            self.removal_commands().join("\n  ")
        );
        Err(match outcome {
            Ok(_) => failure,
            Err(first) => Failure {
                code: first.code,
                message: format!("{first}\nAlso {failure}"),
            },
        })
    }

    /// The commands that remove what remains.
    pub fn removal_commands(&self) -> Vec<String> {
        let rule = self.rule.iter();
        let rule = rule.map(|rule| format!("highwater map delete '{}'", rule.filter()));
        let topic = format!("highwater topic delete {}", self.name);
        rule.chain(self.has_topic.then_some(topic)).collect()
    }

    fn try_remove(&mut self) -> Result<(), Failure> {
        if self.rule.is_none() && !self.has_topic {
            return Ok(());
        }
        // The command's own connections may be broken.
        let mut client = self.connect()?;
        // The rule goes first: while it exists, the controller would create the topic again.
        if let Some(rule) = &self.rule {
            let (owner, text) = (ConfigResource::AllBrokers, rule.to_string());
            client.across_failover(|it| it.subtract_config(owner, RULES_SETTING, &text))?;
            await_rules(&mut client, &|active| {
                active.split(',').all(|it| it != text)
            })?;
            self.rule = None;
            if self.overridden.is_some() && client.mapping(None)?.configured == self.overridden {
                let changes = [(RULES_SETTING.to_owned(), None)];
                client.across_failover(|it| it.alter_configs(owner, &changes))?;
            }
        }
        if self.has_topic {
            match client.across_failover(|it| it.delete_topic(&self.name)) {
                Err(ClientError::Rejected { code, .. })
                    if code == ResponseError::UnknownTopicOrPartition.code() => {}
                deleted => deleted?,
            }
        }
        Ok(())
    }
}

/// Whether `rule` is that of a [`Scratch`].
fn is_temporary(rule: &Rule) -> bool {
    let name = rule.filter().strip_suffix("/#").unwrap_or_default();
    let is_id = |id: &str| id.len() == 6 && id.bytes().all(|it| it.is_ascii_hexdigit());
    matches!(name.rsplit_once('-'), Some(("demo" | "highwater-bench", id)) if is_id(id))
}

/// The rules in the settings file of the first broker that responds.
fn static_rules(client: &mut Client) -> Result<String, Failure> {
    let mut configs = client.configs_of_brokers()?.into_iter().flatten();
    let setting = configs.find(|it| it.name == RULES_SETTING);
    let text = setting.and_then(|it| it.static_value).unwrap_or_default();
    Ok(text.parse::<Rules>()?.to_string())
}

/// The failure for a message that the MQTT listener at `addr` acknowledged, but `topic` lacks.
pub fn other_cluster(addr: &str, topic: &str) -> Failure {
    Failure::failed(format!(
        "the MQTT listener at {addr} accepted a message that did not reach the Kafka topic \
         {topic}, so it belongs to another broker. Pass this cluster's MQTT listener with --mqtt \
         HOST:PORT; `highwater start` prints it."
    ))
}
