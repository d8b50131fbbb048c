//! The group workload: consumer groups of both protocols, and offset commits.

pub(crate) mod check;
pub(crate) mod clients;
pub mod history;
pub(crate) mod plan;

use std::rc::Rc;

use highwater_testbed::ClientError;

use self::clients::{commits, consumer_group, group, idle_member, static_members};
use self::history::GroupsHistory;
use crate::client::finals;
use crate::client::offsets::committed;
use crate::client::route::Router;
use crate::history::{Failure, History};
use crate::run::{CheckInput, Checked, Judged, OptionalClient, Run, Workload};

pub(crate) use plan::{ConsumerGroupPlan, GroupsPlan};

const OPTIONAL: [OptionalClient; 3] = [
    ("commits", 700, |run, name| {
        run.spawn(name, commits::run(Rc::clone(run)))
    }),
    ("idle-member", 200, |run, name| {
        run.spawn(name, idle_member::run(Rc::clone(run)))
    }),
    ("static-members", 200, |run, name| {
        run.spawn(name, static_members::run(Rc::clone(run)))
    }),
];

impl Workload for GroupsPlan {
    fn coverage() -> &'static [&'static str] {
        &[
            "workload.former-owner-rejected",
            "workload.group-downgraded",
            "workload.group-upgraded",
            "workload.member-committed-in-transaction",
            "workload.member-fenced",
            "workload.revocation-interrupted",
        ]
    }

    fn start(&self, run: &Rc<Run>) {
        self.optional.start(&OPTIONAL, run);
        for number in 0..self.members {
            let member = group::Member::new(Rc::clone(run), number);
            run.spawn(format!("memb{number}"), member.run());
        }
        consumer_group::start(run);
    }

    fn finish<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(finals::retry(run, async |route| {
            self.read_offsets(run, route).await
        }))
    }

    fn check(&self, _: &Run, input: &CheckInput<'_>) -> Result<Judged, Failure> {
        check::commits::check(input)?;
        check::groups::check(input).map(|()| Judged::default())
    }
}

impl GroupsPlan {
    async fn read_offsets(&self, run: &Run, route: &mut Router) -> Result<(), ClientError> {
        for place in run.plain_partitions() {
            if self.optional.has("commits") {
                let offset = committed(route, commits::GROUP, place)
                    .await?
                    .ok_or(ClientError::TimedOut)?;
                run.history
                    .borrow_mut()
                    .groups_mut()
                    .final_commits
                    .insert((commits::GROUP.to_owned(), place), offset);
            }
            if self.members > 0 {
                group::fetch_offset(run, route, place)
                    .await?
                    .ok_or(ClientError::TimedOut)?;
            }
        }
        Ok(())
    }
}

impl History {
    fn groups(&self) -> &GroupsHistory {
        self.of()
    }

    fn groups_mut(&mut self) -> &mut GroupsHistory {
        self.of_mut()
    }
}
