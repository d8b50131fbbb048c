//! Starts, restarts and stops the command of a seed.

use std::cell::RefCell;
use std::fs::File;
use std::os::unix::process::ExitStatusExt;
use std::path::{self, Path};
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;

use super::waiting::{NOTICE_DELAY, Notices, Progress, Watch};
use super::{SETTLE_TIME, Seed, cannot_write};
use crate::run::checks::Ending;
use crate::run::process::Process;
use crate::run::report::{Problem, Status};
use crate::world::Plan;
use crate::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time between SIGTERM and SIGKILL.
const SHUTDOWN_TIME: Duration = Duration::from_secs(60);

impl Seed {
    pub(super) async fn set_up(&self) -> Result<Option<Problem>> {
        let world = &self.world;
        for topic in &self.options.topics {
            world.create_topic(topic.clone()).await?;
        }
        let Some(script) = &self.options.setup else {
            return Ok(None);
        };
        let problem = match self
            .run_script("--setup", script, &self.path(".log"))
            .await?
        {
            Some(status) if status.success() => None,
            Some(status) => Some(Problem::new(
                Status::Failed,
                format!("--setup failed with {status}"),
            )),
            None => Some(Problem::new(
                Status::Hung,
                "--setup did not exit within --timeout",
            )),
        };
        world.advance(SETTLE_TIME).await?;
        // The settings of these clients are not those of the application.
        world.chaos.end_incarnation();
        *world.chaos.usage() = Default::default();
        if let Some(traffic) = world.traffic.borrow_mut().as_mut() {
            traffic.risks.clear();
            traffic.positions.clear();
            traffic.requested_topics.clear();
            traffic.first_connection = world.connection_count.get();
        }
        Ok(problem)
    }

    /// Runs the command under faults until it ends.
    pub(super) async fn supervise(&self) -> Result<(Ending, Option<Problem>)> {
        let Self { world, options, .. } = self;
        // Empty while the command has to be started.
        let process = Rc::new(RefCell::new(None::<Process>));
        if !options.no_faults {
            let process = Rc::clone(&process);
            let kill: Box<dyn Fn()> = Box::new(move || drop(process.take()));
            world.chaos.start(Plan {
                seed: self.number,
                excluded: options.without.clone(),
                outage: options.outage,
                write_outage: options.write_outage,
                end: Duration::MAX,
                kill: options.kill.then_some(kill),
            });
        }
        let problem = self.watch(&process).await?;
        world.chaos.stop();
        let is_running = || {
            process
                .borrow_mut()
                .as_mut()
                .is_some_and(|process| process.exit_status().is_none())
        };
        // A service that is stopped during a fault has had no chance to recover.
        if problem.is_none() && world.chaos.is_active() && is_running() {
            self.wait("the last fault to end", options.timeout, || {
                !world.chaos.is_active()
            })
            .await;
            world.runtime.sleep(SETTLE_TIME).await;
        }
        Ok(match process.take() {
            _ if problem.is_some() => (Ending::Failed, problem),
            Some(process) => self.stop(process).await,
            None => (
                Ending::Terminated {
                    at: world.runtime.mono(),
                },
                None,
            ),
        })
    }

    /// Returns `None` if the script did not exit within `--timeout`.
    pub(super) async fn run_script(
        &self,
        option: &str,
        script: &str,
        log: &Path,
    ) -> Result<Option<ExitStatus>> {
        let mut process = self.spawn(&["/bin/sh", "-c", script].map(str::to_owned), log)?;
        self.wait(&format!("{option} to exit"), self.options.timeout, || {
            process.exit_status().is_some()
        })
        .await;
        Ok(process.exit_status())
    }

    async fn stop(&self, mut process: Process) -> (Ending, Option<Problem>) {
        let at = self.world.runtime.mono();
        process.terminate();
        self.wait("the command to exit after SIGTERM", SHUTDOWN_TIME, || {
            process.has_ended()
        })
        .await;
        if !process.has_ended() {
            let message = format!(
                "the command or a child still ran {SHUTDOWN_TIME:?} after SIGTERM, and was killed"
            );
            return (Ending::Failed, Some(Problem::new(Status::Hung, message)));
        }
        let Some(status) = process.exit_status().filter(|status| !status.success()) else {
            return (Ending::Exited, None);
        };
        // Shells and the JVM exit with 128 plus the number of the signal.
        if status.signal().or(status.code().map(|code| code - 128)) == Some(libc::SIGTERM) {
            return (Ending::Terminated { at }, None);
        }
        let message = format!("after SIGTERM, the command failed with {status}");
        (Ending::Failed, Some(Problem::new(Status::Failed, message)))
    }

    /// Keeps the command running until it exits by itself or has to be stopped.
    async fn watch(&self, process: &RefCell<Option<Process>>) -> Result<Option<Problem>> {
        let Self { world, options, .. } = self;
        let end = world.clock.elapsed() + options.duration.unwrap_or(options.timeout);
        let mut watch = Watch::new(self);
        while world.clock.elapsed() < end {
            if let Some(status) = process.borrow_mut().as_mut().and_then(Process::exit_status) {
                let message = format!("the command failed with {status}");
                return Ok((!status.success()).then(|| Problem::new(Status::Failed, message)));
            }
            if !world.chaos.is_active() && process.borrow().is_none() {
                watch.restart();
                process.replace(Some(self.spawn(&options.command, &self.path(".log"))?));
                world.chaos.usage().last_active = None;
            }
            match watch.poll().await {
                Progress::Running => world.runtime.sleep(POLL_INTERVAL).await,
                Progress::Finished => return Ok(None),
                Progress::Blocked(problem) => return Ok(Some(problem)),
            }
        }
        let advice = match options.idle {
            Some(_) => "nor finish its work; see its output, or raise --timeout",
            None => "so raise --timeout, or stop a service with --idle or --duration",
        };
        let message = format!(
            "the command did not exit within {:?}, {advice}",
            options.timeout
        );
        Ok(options
            .duration
            .is_none()
            .then(|| Problem::new(Status::Hung, message)))
    }

    /// Appends the output of the process to the file `path`.
    fn spawn(&self, words: &[String], path: &Path) -> Result<Process> {
        let log = || {
            File::options()
                .create(true)
                .append(true)
                .open(path)
                .map_err(cannot_write(path))
        };
        let mqtt = self.addresses.nodes[0].mqtt.to_string();
        let (host, port) = mqtt.rsplit_once(':').expect("an address has a port");
        let mut command = Process::command()?;
        command
            .args(words)
            .env("KAFKA_BOOTSTRAP_SERVERS", &self.addresses.bootstrap)
            .env("MQTT_URL", format!("mqtt://{mqtt}"))
            .env("MQTT_HOST", host.trim_matches(['[', ']']))
            .env("MQTT_PORT", port)
            .env("HIGHWATER_SEED", self.number.to_string())
            .env("HIGHWATER_DIR", path::absolute(self.path(""))?)
            .env(
                "HIGHWATER_RECORDS",
                path::absolute(self.path("-records.jsonl"))?,
            )
            .stdout(log()?)
            .stderr(log()?);
        Process::spawn(command)
            .map_err(|error| Error::Invalid(format!("cannot start {:?}: {error}", words[0])))
    }

    async fn wait(&self, what: &str, limit: Duration, mut is_done: impl FnMut() -> bool) {
        let (clock, mut notices) = (&self.world.clock, Notices::new(self));
        let started = clock.elapsed();
        while !is_done() && clock.elapsed() - started < limit {
            if clock.elapsed() - started >= 2 * NOTICE_DELAY {
                notices.say(clock.elapsed(), format!("waits up to {limit:?} for {what}"));
            }
            self.world.runtime.sleep(POLL_INTERVAL).await;
        }
    }
}
