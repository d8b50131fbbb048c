//! Linearizability of the committed offsets of the groups with members: OffsetFetch returns the
//! latest commit or a concurrent one, never a rejected one.

use std::time::Duration;

use highwater_timeline::Actor;

use crate::history::{Failure, Outcome};
use crate::run::CheckInput;
use crate::workloads::groups::clients::group::GROUP;
use crate::workloads::groups::history::{GroupCommit, GroupHistory};
use crate::workloads::groups::plan::CONSUMER_GROUP;

/// Checks every OffsetFetch result of every partition.
pub fn check(evidence: &CheckInput<'_>) -> Result<(), Failure> {
    check_group(GROUP, &evidence.history.groups().group)?;
    check_group(CONSUMER_GROUP, &evidence.history.groups().consumer_group)
}

fn check_group(name: &str, group: &GroupHistory) -> Result<(), Failure> {
    for (place, reads) in &group.reads {
        let commits = group.commits.get(place).map_or(&[][..], Vec::as_slice);
        for read in reads {
            let found = commits.iter().find(|commit| commit.offset == read.offset);
            let broken = |why: String| {
                Err(Failure::safety(
                    "offset linearizability: OffsetFetch returns the latest or a concurrent commit",
                    format!(
                        "OffsetFetch returned offset {} for {place} at {:.3?}, but {why}",
                        read.offset, read.ended
                    ),
                )
                .about(Actor::Group(name.to_owned()))
                .about(*place)
                .since(read.ended))
            };
            // The time by which the returned commit had certainly taken effect.
            let since = match found {
                Some(commit) if commit.rejected => {
                    return broken("that commit was rejected".to_owned());
                }
                Some(commit) if commit.sent > read.ended => {
                    return broken(format!("that commit was sent at {:.3?}", commit.sent));
                }
                Some(commit) => {
                    let seen = reads
                        .iter()
                        .filter(|other| other.offset == commit.offset)
                        .map(|other| other.ended);
                    acked(commit).into_iter().chain(seen).min()
                }
                None if read.offset == -1 => Some(Duration::ZERO),
                None => return broken("no member committed this offset".to_owned()),
            };
            let over = commits.iter().find(|later| {
                since.is_some_and(|since| later.sent > since)
                    && acked(later).is_some_and(|at| at < read.began)
            });
            if let Some(later) = over {
                return broken(format!(
                    "the later commit of offset {} was already acknowledged",
                    later.offset
                ));
            }
        }
    }
    Ok(())
}

fn acked(commit: &GroupCommit) -> Option<Duration> {
    match commit.outcome {
        Outcome::Acked(at) => Some(at),
        Outcome::Unknown => None,
    }
}
