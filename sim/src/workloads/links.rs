//! Links between two clusters, or from two [`sites`] to a centre, all with faults (ADR 57).
//!
//! The clients only write. What each cluster has committed is read from its disks into a
//! [`ledger`], so the checks need not know the outcome of any request.

mod check;
mod groups;
mod ledger;
mod mirror_commits;
mod mqtt;
mod omitted;
mod operator;
mod pair;
mod plan;
mod promotion;
mod share;
mod sites;
mod steps;
mod topics;
mod writers;

use std::rc::Rc;

use self::pair::Pair;
use crate::exec;
use crate::history::Failure;
use crate::run::{CheckInput, Checked, Judged, Run, Workload};

pub(super) use plan::LinksPlan;
pub(super) use sites::SitesPlan;

impl Workload for LinksPlan {
    fn coverage() -> &'static [&'static str] {
        &[
            "link.push-batch-inherited",
            "link.push-outcome-unknown",
            "link.topic-copied-again",
            "mqtt.retained-gap-filled",
            "workload.link-group-offset-copied",
            "workload.link-loop-ended",
            "workload.link-mirror-committed",
            "workload.link-mirror-stopped",
            "workload.link-promoted",
            "workload.link-promotion-rejected",
            "workload.link-pull-missed",
            "workload.link-push-missed",
            "workload.link-record-skipped",
            "workload.link-retained-mirrored",
            "workload.link-share-group-copied",
            "workload.link-write-rejected",
        ]
    }

    fn set_up<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(async move {
            let pair = Pair::new(run, self);
            exec::spawn(ledger::observe(pair.clone()));
            topics::create_initial(&pair).await?;
            if self.is_pull() {
                groups::join(&pair).await?;
                omitted::create(&pair).await?;
                mqtt::publish_old(&pair).await?;
            }
            operator::add_links(&pair).await
        })
    }

    fn start(&self, run: &Rc<Run>) {
        let pair = Pair::new(run, self);
        writers::start(&pair);
        steps::start(&pair);
        if self.is_pull() {
            groups::start(&pair);
            pair.spawn("share-operator", share::operate(pair.clone()));
        } else if self.skips_early {
            pair.spawn("skipper", operator::skip_rejected_records(pair.clone()));
        }
        if let Some(obstacle) = self.promotion {
            promotion::start(&pair, obstacle);
        }
    }

    fn finish<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(async move { check::all(&Pair::new(run, self)).await })
    }

    fn check(&self, run: &Run, _: &CheckInput<'_>) -> Result<Judged, Failure> {
        Ok(run.state::<pair::State>().judged.get())
    }
}
