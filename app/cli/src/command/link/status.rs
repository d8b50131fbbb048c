//! `highwater link status`: the state, the lag and the problems of links.

use std::fmt::Write as _;
use std::io::Write;

use clap::Args;
use highwater_client::admin::links::{LinkView, seconds_text};
use highwater_types::LinkDirection;
use serde_json::json;

use super::comparison;
use crate::command::failure::{Failure, exit};
use crate::command::output::{self, Output};
use crate::command::{ListArgs, terminal};

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater link status
  highwater link status old                            with its partitions, its groups and what it leaves out
  highwater link status -o json | jq '.[].lag_records'

A link is running, failing (its requests to the other cluster fail), blocked (something waits for an
operator), paused (it was restored from a backup) or incomplete (a leader has not reported). If one is
failing, blocked or paused, the exit code is 1.

LAG counts the offsets that are not copied yet; a + marks a lower bound. BEHIND is how long the oldest
of them may have waited. MISSED counts the offsets that were deleted before they were copied.

The table of all links is followed by that of `highwater link sites`, if this cluster has sites.";

const NO_GROUPS: &str = "
No groups are selected, so consumers will have no offsets here after a promotion. To copy them, repeat
`highwater link add` with --groups and --replace.
";

/// How many problems of each link the list of all links shows.
const PROBLEMS_MAX: usize = 10;

#[derive(Args)]
pub(in crate::command) struct StatusArgs {
    /// The name of a link [default: all].
    name: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

pub(super) fn run(args: &StatusArgs) -> Result<(), Failure> {
    let mut client = args.list.bootstrap.connect()?;
    let statuses = match &args.name {
        Some(name) => vec![super::existing(&mut client, name)?],
        None => client.links()?,
    };
    let links = Vec::from_iter(statuses.iter().map(LinkView::of));
    match (args.list.output, args.name.is_some()) {
        (Output::Json, true) => output::print_json(&json!(links[0]))?,
        (Output::Json, false) => output::print_json(&json!(links))?,
        (Output::Table, true) => {
            let mut text = overview(&links) + &details(&links[0]);
            if !statuses[0].definition.is_push() {
                let compared = comparison::request(&mut client, &statuses[0]);
                text += &format!("\n{}", comparison::text(&compared));
                for found in compared.iter() {
                    let rest = "They are deleted here after link.deletion.delay.ms.";
                    let lines = [
                        comparison::omissions(found),
                        comparison::deletions(found, rest),
                    ];
                    text.extend(lines.concat().into_iter().map(|line| line + "\n"));
                }
            }
            if let LinkDirection::Pull { groups, .. } = &statuses[0].definition.direction
                && groups.including().next().is_none()
                && !links[0].is_restricted
            {
                text.push_str(NO_GROUPS);
            }
            text.push_str(&problems(&links[0], usize::MAX));
            terminal::stdout().write_all(text.as_bytes())?;
        }
        (Output::Table, false) => {
            let problems = links.iter().map(|link| problems(link, PROBLEMS_MAX));
            let sites = client.sites()?;
            let mut tables = Vec::new();
            if !links.is_empty() || sites.is_empty() {
                tables.push(overview(&links) + &String::from_iter(problems));
            }
            tables.extend((!sites.is_empty()).then(|| super::sites::table(&sites)));
            let text = tables.join("\n");
            terminal::stdout().write_all(text.as_bytes())?;
        }
    }
    if links.iter().all(|link| link.is_healthy) {
        Ok(())
    } else {
        Err(Failure::silent(exit::FAILED))
    }
}

fn overview(links: &[LinkView<'_>]) -> String {
    let rows = links.iter().map(|link| {
        let more = if link.totals.is_lag_exact { "" } else { "+" };
        vec![
            link.name.to_owned(),
            link.direction.to_owned(),
            link.bootstrap.join(","),
            link.state.to_owned(),
            link.totals.topic_count.to_string(),
            link.partition_count.to_string(),
            format!("{}{more}", link.totals.lag_records),
            seconds_text(link.totals.lag_ms),
            link.totals.missed_count.to_string(),
        ]
    });
    let header = [
        "name",
        "direction",
        "address",
        "state",
        "topics",
        "partitions",
        "lag",
        "behind",
        "missed",
    ];
    output::table(&header, &Vec::from_iter(rows))
}

fn details(link: &LinkView<'_>) -> String {
    let options = link
        .options
        .iter()
        .map(|(name, value)| vec![(*name).to_owned(), value.clone()]);
    let id = link.remote_cluster_id.unwrap_or("not reached yet");
    let options = options.chain([vec!["other cluster".to_owned(), id.to_owned()]]);
    let partitions = link.partitions.iter().map(|partition| {
        vec![
            format!("{}-{}", partition.topic, partition.partition),
            if partition.is_stopped {
                "stopped"
            } else {
                "running"
            }
            .to_owned(),
            partition.position.to_string(),
            partition
                .lag_records
                .map_or("?".to_owned(), |lag| lag.to_string()),
            seconds_text(partition.lag_ms),
            partition.missed_count.to_string(),
            partition.skipped_count.to_string(),
        ]
    });
    let groups = link.groups.iter().map(|group| {
        let age = group
            .age_ms
            .map_or("?".to_owned(), |ms| format!("{} ago", seconds_text(ms)));
        vec![group.group.to_owned(), age]
    });
    let partition_header = [
        "partition",
        "state",
        "position",
        "lag",
        "behind",
        "missed",
        "skipped",
    ];
    let tables: [(&[&str], Vec<Vec<String>>); 3] = [
        (&["option", "value"], options.collect()),
        (&partition_header, partitions.collect()),
        (&["group", "offsets copied"], groups.collect()),
    ];
    let tables = tables.iter().filter(|(_, rows)| !rows.is_empty());
    String::from_iter(
        tables.flat_map(|(header, rows)| ["\n".to_owned(), output::table(header, rows)]),
    )
}

/// The first `count_max` problems of `link`, and what its status does not cover.
fn problems(link: &LinkView<'_>, count_max: usize) -> String {
    let name = link.name;
    let mut lines = Vec::new();
    for problem in link.problems.iter().take(count_max) {
        let mut line = format!("{}: {}", problem.subject, problem.message);
        if problem.rejected_offset.is_some() && !line.contains("link skip") {
            let _ = write!(
                line,
                " (`highwater link skip {name} {}` skips it)",
                problem.subject
            );
        }
        lines.push(line);
    }
    if let more @ 1.. = link.problems.len().saturating_sub(count_max) {
        lines.push(format!(
            "and {more} more; see `highwater link status {name}`"
        ));
    }
    if let count @ 1.. = link.totals.unreported_count {
        let partitions = output::count(count as u64, "partition");
        lines.push(format!(
            "no leader reports {partitions}; if that lasts, see `highwater status`"
        ));
    }
    if link.is_restricted {
        lines
            .push("the topics and groups that this user may not describe are not shown".to_owned());
    }
    if lines.is_empty() {
        return String::new();
    }
    let lines = Vec::from_iter(lines.iter().map(|line| terminal::printable(line)));
    format!("\nLink {name}:\n  {}\n", lines.join("\n  "))
}
