//! The keyed workload: transactions, `read_committed` consumers and compacted topics.

pub(crate) mod check;
pub(crate) mod clients;
pub mod history;
pub(crate) mod plan;

use std::rc::Rc;

use self::clients::KeyedFinals;
use self::history::KeyedHistory;
use crate::history::{Failure, History};
use crate::run::{CheckInput, Checked, Judged, Run, Workload};

pub(crate) use plan::KeyedPlan;

impl Workload for KeyedPlan {
    fn start(&self, run: &Rc<Run>) {
        clients::start(run, self);
    }

    fn finish<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(async {
            let finals = clients::finish(run).await?;
            *run.history.borrow_mut().of_mut() = finals;
            Ok(())
        })
    }

    fn check(&self, _: &Run, input: &CheckInput<'_>) -> Result<Judged, Failure> {
        check::check(input)?;
        let mut counts = Judged::default();
        for record in input
            .history
            .keyed()
            .records
            .iter()
            .filter(|it| it.offset.is_some())
        {
            let replicas = input.history.of::<KeyedFinals>().replicas.iter();
            let replicas = replicas.filter(|((place, _), _)| *place == record.place);
            let start = replicas.map(|(_, content)| content.log_start).min();
            counts.count(
                record.offset,
                start.unwrap_or(0),
                check::is_judged(input, record.place),
            );
        }
        Ok(counts)
    }
}

impl History {
    fn keyed(&self) -> &KeyedHistory {
        self.of()
    }

    fn keyed_mut(&mut self) -> &mut KeyedHistory {
        self.of_mut()
    }
}
