//! Keeps the demo running while brokers fail: retries its steps, and finds another MQTT listener.

use std::cell::Cell;
use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use highwater_client::kafka::Cluster;

use crate::command::failure::{Failure, exit};
use crate::command::interrupt;
use crate::command::terminal;

/// How long an outage may last, unless the demo runs until Ctrl-C.
const OUTAGE_MAX: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The MQTT listeners of the cluster, and the state of the retries.
pub struct Failover {
    /// The first is the one that the user gave.
    listeners: Vec<String>,
    is_endless: bool,
    /// The index of the listener in use.
    current: Cell<usize>,
    /// Before the first success, a failure is a mistake in the options, and is not retried.
    has_succeeded: Cell<bool>,
    failing_since: Cell<Option<Instant>>,
}

impl Failover {
    /// No response names MQTT listeners. So this assumes that each broker's MQTT port is as far
    /// from its Kafka port as `mqtt` is from `bootstrap`, which holds for `--nodes` and for
    /// machines with the same settings.
    pub fn new(mqtt: &str, bootstrap: &str, cluster: &Cluster, is_endless: bool) -> Self {
        let port = |addr: &str| addr.rsplit_once(':')?.1.parse::<i32>().ok();
        let others = cluster.brokers.values().filter_map(|kafka| {
            let port = u16::try_from(port(kafka)? + port(mqtt)? - port(bootstrap)?).ok()?;
            Some(format!("{}:{port}", kafka.rsplit_once(':')?.0))
        });
        let mut listeners = vec![mqtt.to_owned()];
        listeners.extend(others.filter(|it| it != mqtt));
        Self {
            listeners,
            is_endless,
            current: Cell::new(0),
            has_succeeded: Cell::new(false),
            failing_since: Cell::new(None),
        }
    }

    /// The MQTT listener to connect to.
    pub fn listener(&self) -> &str {
        &self.listeners[self.current.get()]
    }

    /// Repeats `step`, each time with the next listener, until it succeeds.
    pub fn retry<T>(&self, mut step: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
        loop {
            let failure = match step() {
                Ok(result) => {
                    self.has_succeeded.set(true);
                    self.failing_since.set(None);
                    return Ok(result);
                }
                Err(failure) => failure,
            };
            let since = self.failing_since.get();
            let has_deadline = !self.is_endless || interrupt::is_requested();
            let is_late = has_deadline && since.is_some_and(|it| it.elapsed() >= OUTAGE_MAX);
            if is_late || !self.has_succeeded.get() || failure.code == exit::NOT_AUTHORISED {
                return Err(failure);
            }
            if since.is_none() {
                self.failing_since.set(Some(Instant::now()));
                let cause = failure.message.split(". ").next().unwrap_or_default();
                writeln!(terminal::stderr(), "Waiting for a failover: {cause}\n")?;
            }
            self.current
                .set((self.current.get() + 1) % self.listeners.len());
            thread::sleep(RETRY_PAUSE);
        }
    }
}
