//! What a pull link copies, kind by kind, and what its source has besides.

use std::collections::BTreeMap;

use highwater_client::kafka::Client;
use highwater_protocol_admin::link_summary::LinkState;
use highwater_protocol_admin::links::{Comparison, LinkStatus};
use highwater_types::{CopyMethod, Coverage, Omission, StateKind};

use crate::command::{output, terminal};

/// Compares the clusters. Fails with the reason, at once if the link cannot reach its source.
pub(super) fn request(client: &mut Client, status: &LinkStatus) -> Result<Comparison, String> {
    let summary = status.summary();
    if matches!(summary.state, LinkState::Failing | LinkState::Paused)
        && summary.totals.lag_ms > FRESH_MS
    {
        let cause = summary.failures.keys().next().copied().unwrap_or_default();
        return Err(cause.to_owned());
    }
    (client.compare_link(&status.definition.name)).map_err(|error| error.to_string())
}

/// A failure of a link that has had contact within this time may have ended already.
const FRESH_MS: u64 = 60_000;

/// A row for each kind that the source can have, and a line for each omission.
pub(super) fn text(comparison: &Result<Comparison, String>) -> String {
    let method = comparison
        .as_ref()
        .map_or(CopyMethod::Standby, Comparison::method);
    let has = |all: &[Omission], kind| all.iter().any(|it| it.kind == kind);
    let rows = StateKind::ALL.into_iter().filter_map(|kind| {
        let coverage = Some(method.coverage(kind)).filter(|it| *it != Coverage::Absent)?;
        let missing = match comparison {
            Ok(found) if has(&found.missing, kind) => "some",
            Ok(found) if !has(&found.unknown, kind) && kind != StateKind::BrokerSettings => "none",
            _ => "?",
        };
        let copied = coverage.to_string().replace('`', "");
        Some(vec![kind.name().to_owned(), missing.to_owned(), copied])
    });
    let table = output::table(&["state", "left out", "copied"], &Vec::from_iter(rows));
    let unknown = match comparison {
        Ok(found) => Vec::from_iter(
            found
                .unknown
                .iter()
                .map(|it| format!("Not compared: {it}.")),
        ),
        Err(why) => vec![format!(
            "Nothing was compared: {}.",
            why.trim_end_matches('.')
        )],
    };
    table + &String::from_iter(unknown.iter().map(|line| terminal::printable(line) + "\n"))
}

/// A line for each omission.
pub(super) fn omissions(comparison: &Comparison) -> Vec<String> {
    let lines = comparison
        .missing
        .iter()
        .map(|it| format!("Left out: {it}."));
    lines.map(|line| terminal::printable(&line)).collect()
}

/// A line for each topic with records that the source has deleted, which ends with `rest`.
pub(super) fn deletions(comparison: &Comparison, rest: &str) -> Vec<String> {
    let mut counts = BTreeMap::<&str, u64>::new();
    for deletion in &comparison.deletions {
        *counts.entry(&deletion.topic).or_default() += deletion.end.0 - deletion.start.0;
    }
    let lines = counts.into_iter().map(|(topic, count)| {
        let offsets = output::count(count, "offset");
        format!("{topic}: the source has deleted the first {offsets} of this copy. {rest}")
    });
    lines.map(|line| terminal::printable(&line)).collect()
}
