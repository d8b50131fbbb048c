//! Two sites that push to a centre, and get commands from it. The first cluster is the centre.
//!
//! Every message has a number that is unique in the run, and each publisher's numbers increase. So the
//! checks need not know the outcome of any publish.

mod check;
mod clients;
mod operator;
mod plan;

use std::cell::Cell;
use std::rc::Rc;

use super::{ledger, steps};
use crate::exec;
use crate::history::Failure;
use crate::run::{CheckInput, Checked, Judged, Phase, Run, Workload};
use crate::workloads::security::clients::users::User;

pub(crate) use self::plan::SitesPlan;

/// One site. Its user's name is also a level of its topic names.
#[derive(Clone)]
struct Site {
    run: Rc<Run>,
    user: User,
}

/// The state of the workload.
#[derive(Default)]
struct State {
    /// The number of the last message.
    last_number: Cell<u64>,
    /// The commands up to this number were published before the links existed.
    last_old_number: Cell<u64>,
    judged: Cell<Judged>,
}

impl Site {
    fn all(centre: &Run) -> Vec<Self> {
        let sites = centre.others.iter().cloned().zip(User::TENANTS);
        sites.map(|(run, user)| Self { run, user }).collect()
    }

    /// The filters of `--down`. All three clusters publish under `all`, which makes a ring.
    fn down(&self) -> [String; 2] {
        [format!("cmd/{}/#", self.user), "all/#".to_owned()]
    }

    /// The names that it may publish. The centre has rules for the first ones.
    fn names(&self) -> Vec<String> {
        let user = self.user;
        let devices = (0..3).map(|device| format!("spBv1.0/{user}/DDATA/node/device{device}"));
        let sensors =
            ["pump/flow", "pump/heat", "fan/speed"].map(|it| format!("plant/{user}/{it}"));
        devices
            .chain(sensors)
            .chain([format!("all/{user}")])
            .collect()
    }

    /// A command for the other site.
    fn forged_name(&self) -> String {
        format!("cmd/{}/forged", self.user.other())
    }
}

impl Workload for SitesPlan {
    fn coverage() -> &'static [&'static str] {
        &[
            "link.push-misplaced",
            "workload.site-command-arrived",
            "workload.site-forgery-skipped",
            "workload.site-silent",
        ]
    }

    fn set_up<'a>(&'a self, centre: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(async move {
            for run in centre.clusters() {
                clients::subscribe(run).await?;
            }
            let sites = Site::all(centre);
            let names = Vec::from_iter(sites.iter().map(|site| format!("cmd/{}/0", site.user)));
            clients::publish_each(centre, centre, &names).await?;
            let state = centre.state::<State>();
            state.last_old_number.set(state.last_number.get());
            for site in &sites {
                operator::add_site(self, centre, site).await?;
            }
            exec::spawn(observe(Rc::clone(centre)));
            Ok(())
        })
    }

    fn start(&self, centre: &Rc<Run>) {
        clients::start(self, centre);
        let (began, plan, sites) = (exec::now(), &centre.plan, Site::all(centre));
        let due = self.steps.iter().filter(|step| step.at < plan.safety);
        let (faults, changes): (Vec<_>, Vec<_>) = due
            .copied()
            .partition(|it| steps::fault_kind(it.step).is_some());
        for fault in faults {
            if plan
                .no_faults_after
                .is_none_or(|last| began + fault.at <= last)
            {
                let link = [&sites[fault.site].run, centre].map(Rc::clone);
                exec::spawn(steps::inject(
                    Rc::clone(centre),
                    vec![link],
                    fault.at,
                    fault.step,
                ));
            }
        }
        spawn(
            centre,
            "operator",
            operator::make_changes(self.clone(), Rc::clone(centre), changes),
        );
    }

    fn finish<'a>(&'a self, centre: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(check::all(self, centre))
    }

    fn check(&self, run: &Run, _: &CheckInput<'_>) -> Result<Judged, Failure> {
        Ok(run.state::<State>().judged.get())
    }
}

fn spawn(
    centre: &Rc<Run>,
    name: &str,
    client: impl Future<Output = Result<(), Failure>> + 'static,
) {
    let run = Rc::clone(centre);
    centre.spawn(name.to_owned(), async move {
        client.await.unwrap_or_else(|failure| run.fail(failure));
    });
}

/// Updates the ledgers of the sites, and ends the run at a loop, which would otherwise fill the disks.
async fn observe(centre: Rc<Run>) {
    let sites = Site::all(&centre);
    for tick in (0_u64..).take_while(|_| centre.phase.get() != Phase::Done) {
        for site in &sites {
            ledger::update_one(&site.run);
            if tick % 25 == 0 && centre.first_violation().is_none() {
                check::loops(site).unwrap_or_else(|failure| site.run.fail(failure));
            }
        }
        exec::sleep(ledger::INTERVAL).await;
    }
}
