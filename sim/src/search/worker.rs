//! Runs one plan in a process of its own, because a run leaks memory and may abandon a busy thread.
//!
//! The process gets the plan as a scenario file, so that file repeats the run exactly.

use std::io::{self, Write};
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};

use super::corpus::Coverage;
use crate::history::Failure;
use crate::mutant::Mutant;
use crate::plan::Plan;
use crate::scenario::{Document, Scenario};
use crate::shrink::run_with;
use crate::swarm::cpu_time;
use crate::trace::Event;

/// What the process prints, as JSON.
#[derive(Serialize, Deserialize)]
pub struct Response {
    pub coverage: Coverage,
    pub failure: Option<Failure>,
    /// The hash of the trace, unless the process has failed.
    pub hash: Option<u64>,
}

/// Runs `plan`. A process that aborts or rejects the file counts as a failed run.
///
/// # Errors
/// The process cannot be started.
pub fn run(plan: &Plan, mutant: Option<Mutant>) -> Result<Response, String> {
    let execute = || {
        let mut child = Command::new(std::env::current_exe()?)
            .arg("search-worker")
            .args(mutant.iter().flat_map(|it| ["--mutant", it.name()]))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let file = Document::of(plan).to_file("", plan);
        child
            .stdin
            .take()
            .expect("it is piped")
            .write_all(file.as_bytes())?;
        child.wait_with_output()
    };
    let output = execute().map_err(|error| format!("cannot start a run: {error}"))?;
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let detail = format!("{}: {}", output.status, stderr.trim());
        Response {
            coverage: Coverage::default(),
            failure: Some(Failure::safety(
                "no aborts: the simulator completes the run",
                detail,
            )),
            hash: None,
        }
    }))
}

/// The other side of [`run`]: runs the scenario on standard input.
///
/// # Errors
/// The scenario is invalid.
pub fn serve(mutant: Option<Mutant>) -> Result<(), String> {
    let text = io::read_to_string(io::stdin()).map_err(|error| error.to_string())?;
    let scenario = Scenario::parse(&text)?;
    let outcome = run_with(&scenario.plan(scenario.first_schedule), mutant);
    let clients_started = outcome.clients_started().unwrap_or_default();
    let events = outcome.events().filter(|(_, count)| *count > 0);
    let traced = outcome.log.iter().filter_map(|(at, event)| match event {
        Event::Mark { event, .. } if *at >= clients_started => Some((*at, (*event).to_owned())),
        _ => None,
    });
    let coverage = Coverage {
        events: events.map(|(name, _)| name.to_owned()).collect(),
        clients_started,
        traced: traced.collect(),
        cpu: cpu_time(),
    };
    let response = Response {
        coverage,
        failure: outcome.failure,
        hash: Some(outcome.hash),
    };
    crate::output::line(&serde_json::to_string(&response).expect("it has no maps"));
    Ok(())
}
