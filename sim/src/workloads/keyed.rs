//! The keyed workload: transactions, `read_committed` consumers and compacted topics.

pub(crate) mod check;
pub(crate) mod clients;
pub mod history;
pub(crate) mod plan;

use std::rc::Rc;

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
        check::check(input)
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
