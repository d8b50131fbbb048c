//! `highwater link promote`: ends a pull link, and makes its topics writable.

use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use highwater_client::admin::loss;
use highwater_client::kafka::{Client, ClientError, TIMEOUT};
use highwater_protocol_admin::links::Promotion;

use super::EditArgs;
use crate::command::failure::{Failure, exit};
use crate::command::{output, terminal};

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater link promote old                      after the source's clients have stopped
  highwater link promote old --dry-run            what retention will delete afterwards
  highwater link promote old --force --dry-run    what would be missing if the source is gone
  highwater link promote old --force

Stop the producers and consumers of the source first. The command fails, and changes nothing, while
the source has new writes, open transactions or members in the link's groups. Otherwise it waits for the
remaining records, copies the final group offsets, and makes all topics of the link writable.

--force neither checks nor copies anything. It shows what may be missing, and asks first.";

/// The command gives up if the lag reaches no new minimum for this long.
const STALL_TIME_MAX: Duration = Duration::from_secs(60);
/// The pause between two requests.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest time between two lines of progress.
const PRINT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(in crate::command) struct PromoteArgs {
    /// Promote the topics as they are, because the source is gone.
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
    if !args.force {
        let losses = loss::links::of_promotion(&mut client, &status);
        if args.edit.loss.review(&losses)? {
            promote(&mut client, name)?;
        }
        return Ok(());
    }
    if args.edit.remove(&mut client, &status)? {
        writeln!(
            terminal::stdout(),
            "promoted link {name:?} by force: its topics are writable"
        )?;
    }
    Ok(())
}

fn promote(client: &mut Client, name: &str) -> Result<(), Failure> {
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
                return Ok(());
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
                return Ok(());
            }
            Some(Promotion::Rejected { reasons }) => {
                let reasons =
                    Vec::from_iter(reasons.iter().map(|reason| terminal::printable(reason)));
                return Err(Failure::failed(format!(
                    "link {name:?} cannot be promoted yet, and nothing was changed.\n  {}",
                    reasons.join("\n  ")
                )));
            }
            Some(Promotion::CatchingUp { lag_records }) => {
                if !progress.is_advancing(lag_records, Instant::now()) {
                    return Err(stalled(name, lag_records));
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
