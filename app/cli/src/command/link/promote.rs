//! `highwater link promote`: ends a pull link, and makes its topics writable.

use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use highwater_client::admin::loss;
use highwater_client::kafka::{Client, ClientError, TIMEOUT};
use highwater_protocol_admin::link_summary::LinkState;
use highwater_protocol_admin::links::{Comparison, LinkStatus, PendingDeletion, Promotion};
use highwater_types::CopyMethod;

use super::{EditArgs, comparison};
use crate::command::failure::{Failure, exit};
use crate::command::{output, terminal};

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater link promote old                      after the source's clients have stopped
  highwater link promote old --dry-run            what is left out, and what retention will delete
  highwater link promote old --force --dry-run    also what would be missing if the source is gone
  highwater link promote old --force

Stop the producers and consumers of the source first. The command fails, and changes nothing, while
the source has new writes, open transactions or members in the link's groups, or state that this cluster
lacks and the link does not copy, such as users. Otherwise it waits for the remaining records, copies the
final group offsets, and makes all topics of the link writable.

--force shows what is left out, and asks. If the source is gone or still in use, it also shows what may be
missing, and promotes the topics as they are.";

const DELETED_NOW: &str = "The promotion deletes them here. To keep them, first repeat `link add` with --replace --keep-records.";

/// The command gives up if the lag reaches no new minimum for this long.
const STALL_TIME_MAX: Duration = Duration::from_secs(60);
/// The pause between two requests.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest time between two lines of progress.
const PRINT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(in crate::command) struct PromoteArgs {
    /// Promote although something is left out, or the source is gone.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    edit: EditArgs,
}

pub(super) fn run(args: &PromoteArgs) -> Result<(), Failure> {
    let name = &args.edit.name;
    let mut client = args.edit.bootstrap.connect()?;
    let status = super::existing(&mut client, name)?;
    if status.definition.is_push() {
        return Err(Failure::failed(format!(
            "link {name:?} pushes, so it has no read-only topics. `highwater link remove` ends it."
        )));
    }
    let compared = comparison::request(&mut client, &status);
    let (review, retention) = (
        &args.edit.loss,
        loss::links::of_promotion(&mut client, &status),
    );
    let omissions = compared
        .as_ref()
        .map(comparison::omissions)
        .unwrap_or_default();
    let deletions = compared
        .iter()
        .flat_map(|it| comparison::deletions(it, DELETED_NOW));
    let losses = [omissions.clone(), deletions.collect(), retention.clone()].concat();
    if review.is_dry_run() {
        return preview(args, &status, &compared, losses);
    }
    let reasons = match &compared {
        Ok(_) if !omissions.is_empty() && !args.force => {
            let remedy = "Correct that, or accept it with --force.".to_owned();
            return Err(rejected(name, &[omissions, vec![remedy]].concat()));
        }
        Ok(found) => {
            (found.unknown.iter()).for_each(|it| output::note(&format!("Not compared: {it}.")));
            review.review(&losses)?;
            match promote(&mut client, name, args.force)? {
                Outcome::Promoted => return delete_records(&mut client, &found.deletions),
                Outcome::Rejected(reasons) => reasons,
            }
        }
        Err(why) => vec![format!(
            "{}. If it is gone for good, use --force",
            why.trim_end_matches('.')
        )],
    };
    if !args.force {
        return Err(rejected(name, &reasons));
    }
    let mut losses = match compared {
        Ok(_) => Vec::from_iter(reasons.iter().map(|it| terminal::printable(it))),
        Err(_) => [
            vec![format!(
                "Never copied: {}.",
                CopyMethod::Standby.omitted_names()
            )],
            retention,
        ]
        .concat(),
    };
    losses.extend(loss::links::of_removal(&super::existing(
        &mut client,
        name,
    )?));
    review.review(&losses)?;
    client.remove_link(name)?;
    writeln!(
        terminal::stdout(),
        "promoted link {name:?} by force: its topics are writable"
    )?;
    Ok(())
}

fn preview(
    args: &PromoteArgs,
    status: &LinkStatus,
    compared: &Result<Comparison, String>,
    mut losses: Vec<String>,
) -> Result<(), Failure> {
    writeln!(terminal::stdout(), "{}", comparison::text(compared))?;
    let is_stopped = !matches!(
        status.summary().state,
        LinkState::Running | LinkState::Incomplete
    );
    if args.force || compared.is_err() || is_stopped {
        losses.extend(loss::links::of_removal(status));
    }
    args.edit.loss.review(&losses)?;
    output::note(match compared {
        Ok(found) if found.missing.is_empty() && !is_stopped => {
            "The promotion also needs an idle source, which a dry run does not check."
        }
        _ => "As it is, the link can be promoted only with --force.",
    });
    Ok(())
}

/// Completes the deletions that the link had delayed.
fn delete_records(client: &mut Client, deletions: &[PendingDeletion]) -> Result<(), Failure> {
    for of_topic in deletions.chunk_by(|one, other| one.topic == other.topic) {
        let (cluster, topic) = client.topic(&of_topic[0].topic, false)?;
        for PendingDeletion { partition, end, .. } in of_topic {
            client.delete_records(&cluster, &topic, partition.cast_signed(), end.wire())?;
        }
    }
    Ok(())
}

enum Outcome {
    Promoted,
    /// Nothing has changed, for these reasons.
    Rejected(Vec<String>),
}

fn rejected(name: &str, reasons: &[String]) -> Failure {
    let reasons = Vec::from_iter(reasons.iter().map(|reason| terminal::printable(reason)));
    Failure::failed(format!(
        "link {name:?} cannot be promoted yet, and nothing was changed.\n  {}",
        reasons.join("\n  ")
    ))
}

fn promote(client: &mut Client, name: &str, is_forced: bool) -> Result<Outcome, Failure> {
    output::note(&format!(
        "promoting link {name:?}, which may still complete if this command is interrupted; \
         `highwater link status` then no longer lists it"
    ));
    let mut progress = Progress::default();
    loop {
        match request(client, name)? {
            None => {
                output::note(
                    "A response was lost, and the link no longer exists. Unless someone has removed it \
                     meanwhile, it was promoted; the audit log has the result.",
                );
                writeln!(
                    terminal::stdout(),
                    "link {name:?} has ended: its topics are writable"
                )?;
                return Ok(Outcome::Promoted);
            }
            Some(Promotion::Done {
                topic_count,
                group_count,
                notes,
            }) => {
                notes
                    .iter()
                    .for_each(|note| output::note(&terminal::printable(note)));
                writeln!(
                    terminal::stdout(),
                    "promoted link {name:?}: {} writable, final offsets of {} copied",
                    output::count(topic_count.into(), "topic"),
                    output::count(group_count.into(), "group")
                )?;
                return Ok(Outcome::Promoted);
            }
            Some(Promotion::Rejected { reasons }) => return Ok(Outcome::Rejected(reasons)),
            Some(Promotion::CatchingUp { lag_records }) => {
                if !progress.is_advancing(lag_records, Instant::now()) {
                    let failure = stalled(name, lag_records);
                    return if is_forced {
                        Ok(Outcome::Rejected(vec![failure.message]))
                    } else {
                        Err(failure)
                    };
                }
                progress.print(lag_records);
                thread::sleep(POLL_INTERVAL);
            }
        }
    }
}

/// Sends the request until it gets a response. `None` if the link is gone after a lost one.
fn request(client: &mut Client, name: &str) -> Result<Option<Promotion>, ClientError> {
    let (began, mut may_have_run) = (Instant::now(), false);
    loop {
        let error = match client.try_or_switch_broker(|client| client.promote_link(name)) {
            Ok(promotion) => return Ok(Some(promotion)),
            Err(error) => error,
        };
        may_have_run |= error.is_outage();
        if may_have_run && matches!(client.link(name), Ok(None)) {
            return Ok(None);
        }
        if !error.is_outage() || began.elapsed() >= TIMEOUT {
            return Err(error);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn stalled(name: &str, lag_records: u64) -> Failure {
    Failure {
        code: exit::TIMED_OUT,
        message: format!(
            "link {name:?} still lacks {}, and its lag has not fallen for {} seconds. Nothing was \
             changed. `highwater link status {name}` shows the partitions that lag.",
            output::count(lag_records, "offset"),
            STALL_TIME_MAX.as_secs()
        ),
    }
}

/// The lag while the link catches up.
#[derive(Default)]
struct Progress {
    /// The lowest lag, and when it was first seen.
    lowest: Option<(u64, Instant)>,
    printed_at: Option<Instant>,
}

impl Progress {
    fn is_advancing(&mut self, lag: u64, now: Instant) -> bool {
        self.lowest.take_if(|(lowest, _)| lag < *lowest);
        let (_, since) = *self.lowest.get_or_insert((lag, now));
        now - since < STALL_TIME_MAX
    }

    fn print(&mut self, lag: u64) {
        if self
            .printed_at
            .is_none_or(|at| at.elapsed() >= PRINT_INTERVAL)
        {
            output::note(&format!(
                "catching up: {} left",
                output::count(lag, "offset")
            ));
            self.printed_at = Some(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_ends_a_minute_after_the_lowest_lag() {
        let (mut progress, began) = (Progress::default(), Instant::now());
        for (lag, seconds, expected) in
            [(9, 0, true), (8, 59, true), (9, 118, true), (8, 119, false)]
        {
            let now = began + Duration::from_secs(seconds);
            assert_eq!(progress.is_advancing(lag, now), expected, "at {seconds} s");
        }
    }
}
