//! Decides whether a running command has finished, and says what the seed waits for.

use std::io::{self, Write};
use std::time::Duration;

use super::{CONNECT_ADVICE, Seed};
use crate::run::checks::{Backlog, Evidence, Patience, missing_topic};
use crate::run::finding::counted;
use crate::run::report::{Problem, Status};
use crate::run::stored::Stored;

/// How long a wait lasts before it is worth a line.
pub(super) const NOTICE_DELAY: Duration = Duration::from_secs(3);

/// The longest time without a line.
const NOTICE_INTERVAL: Duration = Duration::from_secs(30);

/// How long a client may ask for a declared topic that does not exist.
const TOPIC_WAIT: Duration = Duration::from_secs(20);

/// How often the offsets of a silent service are read.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(3);

/// Prints what a seed waits for, when that changes and then at intervals.
pub(super) struct Notices {
    seed: u64,
    /// The last text, and the clients' time of the last line.
    last: (String, Duration),
}

impl Notices {
    pub fn new(seed: &Seed) -> Self {
        Self {
            seed: seed.number,
            last: (String::new(), seed.world.clock.elapsed()),
        }
    }

    pub fn say(&mut self, now: Duration, text: String) {
        if text != self.last.0 || self.is_due(now) {
            let _ = writeln!(io::stderr(), "seed {}: {text}", self.seed);
            self.last = (text, now);
        }
    }

    fn is_due(&self, now: Duration) -> bool {
        now >= self.last.1 + NOTICE_INTERVAL
    }
}

pub(super) enum Progress {
    Running,
    /// The service has nothing left to do, or has been silent for too long.
    Finished,
    Blocked(Problem),
}

/// Watches the command. Times are the clients'.
pub(super) struct Watch<'a> {
    seed: &'a Seed,
    notices: Notices,
    started: Duration,
    /// The number of connections before the process started.
    connection_count: u64,
    connected: Option<Duration>,
    next_backlog: Duration,
}

impl<'a> Watch<'a> {
    pub fn new(seed: &'a Seed) -> Self {
        Self {
            seed,
            notices: Notices::new(seed),
            started: seed.world.clock.elapsed(),
            connection_count: seed.world.connection_count.get(),
            connected: None,
            next_backlog: Duration::ZERO,
        }
    }

    /// Call it before a new process starts.
    pub fn restart(&mut self) {
        self.started = self.seed.world.clock.elapsed();
        self.connection_count = self.seed.world.connection_count.get();
        self.connected = None;
    }

    pub async fn poll(&mut self) -> Progress {
        let Seed { world, options, .. } = self.seed;
        let now = world.clock.elapsed();
        if world.connection_count.get() > self.connection_count {
            self.connected.get_or_insert(now);
        }
        let Some(connected) = self.connected else {
            if now >= self.started + 2 * NOTICE_DELAY {
                let text = if world.chaos.injected.borrow().is_empty() {
                    format!("waits for the command to connect; {CONNECT_ADVICE}")
                } else {
                    "waits for the restarted command to connect".to_owned()
                };
                self.notices.say(now, text);
            }
            return Progress::Running;
        };
        let missing = self.missing_topics(connected);
        if let Some(topic) = missing.iter().find(|topic| topic.is_hopeless) {
            return Progress::Blocked(Problem::new(
                Status::Inconclusive,
                missing_topic(&topic.name),
            ));
        }
        if let Some(topic) = missing.first() {
            self.notices.say(now, missing_topic(&topic.name));
        }
        let silence = now
            - world
                .chaos
                .usage()
                .last_active
                .unwrap_or(connected)
                .min(now);
        let reason = match (options.idle, options.duration) {
            _ if world.chaos.is_active() => None,
            (Some(idle), _) if silence >= idle && now >= self.next_backlog => {
                self.next_backlog = now + BACKLOG_INTERVAL;
                match self.backlog().await {
                    Ok(Some(Backlog { text, patience }))
                        if silence < idle + patience.duration() =>
                    {
                        Some(format!(
                            "waits up to {:?} for the command {text}",
                            patience.duration()
                        ))
                    }
                    Ok(_) => return Progress::Finished,
                    Err(Resumed) => None,
                }
            }
            (None, None) if silence >= 2 * NOTICE_DELAY => Some(format!(
                "waits up to {:?} for the command to exit; stop a service with --idle or --duration",
                options.timeout
            )),
            _ => None,
        };
        match reason {
            Some(reason) if missing.is_empty() => self.notices.say(now, reason),
            _ if self.notices.is_due(now) => {
                let faults = counted(world.chaos.injected.borrow().len(), "fault");
                self.notices.say(
                    now,
                    format!(
                        "the command is running, after {} s and {faults}",
                        now.as_secs()
                    ),
                );
            }
            _ => {}
        }
        Progress::Running
    }

    /// The topics that are declared or that a client asks for, and that nothing has created.
    fn missing_topics(&self, connected: Duration) -> Vec<MissingTopic> {
        let Seed { world, options, .. } = self.seed;
        let (now, metadata, traffic) = (
            world.clock.elapsed(),
            world.metadata(),
            world.traffic.borrow(),
        );
        let requested = &traffic
            .as_ref()
            .expect("the traffic is recorded")
            .requested_topics;
        let declared = Vec::from_iter(
            options
                .pipelines()
                .flat_map(|pipeline| [&pipeline.route.input, &pipeline.route.output]),
        );
        let names = declared.iter().copied().chain(requested.keys());
        let topics = names
            .filter(|name| metadata.topic(name).is_none())
            .filter_map(|name| {
                let since = requested.get(name);
                (now >= *since.unwrap_or(&connected) + NOTICE_DELAY).then(|| MissingTopic {
                    name: name.clone(),
                    is_hopeless: declared.contains(&name)
                        && since.is_some_and(|since| now >= *since + TOPIC_WAIT),
                })
            });
        topics.collect()
    }

    async fn backlog(&self) -> Result<Option<Backlog>, Resumed> {
        let Seed { world, options, .. } = self.seed;
        let last_active = world.chaos.usage().last_active;
        let declarations = options.declarations();
        if declarations.pipelines.is_empty() {
            if last_active.is_none() {
                return Ok(Some(Backlog::new("to read or write", Patience::Recovery)));
            } else if !declarations.has_check {
                return Ok(None);
            }
        }
        let groups = world
            .traffic
            .borrow()
            .as_ref()
            .map(|traffic| traffic.groups.clone());
        let stored = Stored::read(world, &groups.unwrap_or_default(), &options.matching).await;
        let stored = stored.map_err(|_| Resumed)?;
        if world.chaos.is_active() || world.chaos.usage().last_active != last_active {
            return Err(Resumed);
        }
        // No gateway runs before the traffic is back.
        let evidence = Evidence {
            traffic: world.traffic.take().expect("the traffic is recorded"),
            stored,
            faults: world.chaos.injected.borrow().clone(),
            ..Evidence::default()
        };
        let backlog = Backlog::of(&evidence, &declarations);
        world.traffic.replace(Some(evidence.traffic));
        Ok(backlog)
    }
}

struct MissingTopic {
    name: String,
    /// Whether the run can have no verdict.
    is_hopeless: bool,
}

/// A fault or the command has become active while the logs were read.
struct Resumed;
