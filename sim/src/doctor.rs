//! The `doctor` command: checks that runs of this build are deterministic, and otherwise shows the
//! first event that differs.

use std::process::{Command, Stdio};

use crate::mutant::Mutant;
use crate::output::line;
use crate::plan::{CLUSTER_SEEDS, LINK_SEEDS, Plan, SITE_SEEDS};
use crate::simulation;
use crate::simulation::Outcome;
use crate::trace::Trace;

/// Number of context lines shown before the first difference.
const CONTEXT: usize = 8;

/// A one-line summary that is equal for identical runs.
pub fn fingerprint(outcome: &Outcome) -> String {
    format!(
        "seed {} trace {:016x} events {} virtual {:?}",
        outcome.seed, outcome.hash, outcome.events, outcome.virtual_time
    )
}

/// The full trace of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedRun {
    /// Every line of the trace.
    trace: Vec<String>,
    /// See [`fingerprint`].
    fingerprint: String,
}

impl RecordedRun {
    fn in_process(seed: u64, mutant: Option<Mutant>) -> Self {
        let trace = Trace::recording();
        let outcome = simulation::run_traced(Plan::draw(seed), mutant, &trace);
        // Some events have more than one line.
        let text = trace.text();
        let lines = text.iter().flat_map(|event| event.lines());
        Self {
            trace: lines.map(str::to_owned).collect(),
            fingerprint: fingerprint(&outcome),
        }
    }

    fn in_subprocess(seed: u64, mutant: Option<Mutant>) -> Self {
        let printed = replay_in_subprocess(seed, mutant, &["--trace"]).unwrap_or_else(|why| why);
        let lines = printed.lines().map(str::to_owned);
        // The trace is followed by the result and, on the last line, the fingerprint.
        let trace = lines.take_while(|line| !line.starts_with("seed "));
        Self {
            trace: trace.collect(),
            fingerprint: printed.lines().last().unwrap_or_default().to_owned(),
        }
    }

    /// The first event that differs from `other`, with the events before it; `None` if all are
    /// equal.
    pub fn first_difference(&self, other: &Self) -> Option<String> {
        let (one, other) = (&self.trace, &other.trace);
        let same = one
            .iter()
            .zip(other)
            .take_while(|(one, other)| one == other);
        let at = same.count();
        if at == one.len() && at == other.len() {
            return None;
        }
        let mut lines = vec![format!(
            "line {} of the trace is the first that differs:",
            at + 1
        )];
        let before = &one[at.saturating_sub(CONTEXT)..at];
        lines.extend(before.iter().map(|line| format!("  both  {line}")));
        for (whose, trace) in [("one", one), ("other", other)] {
            let line = trace.get(at).map_or("(ends here)", String::as_str);
            lines.push(format!("  {whose:<5} {line}"));
        }
        Some(lines.join("\n"))
    }
}

/// Runs `seed` in this process and in a subprocess, and describes the first difference.
pub fn describe_difference(seed: u64, mutant: Option<Mutant>) -> String {
    let leak = RecordedRun::in_process(seed, mutant)
        .first_difference(&RecordedRun::in_subprocess(seed, mutant));
    leak.unwrap_or_else(|| "the difference did not reproduce on a rerun".to_owned())
}

/// Checks the seed `only`, or else one single-node and one cluster seed. Prints the results and
/// returns the exit code.
pub fn doctor(only: Option<u64>) -> u8 {
    let mut holds = true;
    let mut row = |what: &str, yes: bool| {
        holds &= yes;
        line(&format!("{what:<58} {}", if yes { "yes" } else { "NO" }));
    };
    row("built with --cfg madsim", true);
    let seeds = only.map_or(vec![1, CLUSTER_SEEDS], |seed| vec![seed]);
    for seed in seeds {
        let kind = match seed {
            SITE_SEEDS.. => "three clusters",
            LINK_SEEDS.. => "two clusters",
            CLUSTER_SEEDS.. => "a cluster",
            _ => "a single-node broker",
        };
        let first = RecordedRun::in_process(seed, None);
        let again = RecordedRun::in_process(seed, None);
        let elsewhere = RecordedRun::in_subprocess(seed, None);
        let other = RecordedRun::in_process(seed + 1, None);
        for (what, twin) in [
            ("in this process", again),
            ("in another process", elsewhere),
        ] {
            row(&format!("{kind} is deterministic {what}"), first == twin);
            if first != twin {
                line(&format!("{}\n{}", first.fingerprint, twin.fingerprint));
                line(&first.first_difference(&twin).unwrap_or_default());
            }
        }
        // Skip the first two lines: the trace version and the plan.
        let events = |reported: &RecordedRun| reported.trace.get(2..).map(<[String]>::to_vec);
        row(
            &format!("{kind} differs under another seed"),
            events(&first) != events(&other),
        );
        line(&first.fingerprint);
    }
    if holds { 0 } else { 3 }
}

/// Replays `seed` in a subprocess and returns its standard output.
///
/// # Errors
/// The subprocess could not be started.
pub fn replay_in_subprocess(
    seed: u64,
    mutant: Option<Mutant>,
    flags: &[&str],
) -> Result<String, String> {
    let own = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut command = Command::new(own);
    command.args(["replay", "--seed", &seed.to_string()]);
    command.args(flags);
    if let Some(mutant) = mutant {
        command.args(["--mutant", mutant.name()]);
    }
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| error.to_string())?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recorded(lines: &[&str]) -> RecordedRun {
        RecordedRun {
            trace: lines.iter().map(|line| (*line).to_owned()).collect(),
            fingerprint: String::new(),
        }
    }

    #[test]
    fn the_first_difference_is_reported_with_context() {
        let one = recorded(&["trace version 1", "a", "b", "c", "d"]);
        assert_eq!(one.first_difference(&one), None);
        let leak = one.first_difference(&recorded(&["trace version 1", "a", "b", "x", "d"]));
        let expected = "line 4 of the trace is the first that differs:\n  \
                        both  trace version 1\n  both  a\n  both  b\n  one   c\n  other x";
        assert_eq!(leak.as_deref(), Some(expected));
        let leak = one.first_difference(&recorded(&["trace version 1", "a", "b", "c"]));
        let leak = leak.expect("one trace is longer");
        assert!(leak.ends_with("  one   d\n  other (ends here)"), "{leak}");
    }

    #[test]
    fn two_seeds_first_differ_in_their_plans() {
        let [one, other] = [1, 2].map(|seed| RecordedRun::in_process(seed, None));
        let leak = one.first_difference(&other).expect("they differ");
        assert!(leak.starts_with("line 2 of the trace"), "{leak}");
        assert!(leak.contains("plan of seed 1:") && leak.contains("plan of seed 2:"));
    }
}
