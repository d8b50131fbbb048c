//! The MQTT workload: publishers, subscribers, sessions and wills.

pub(crate) mod bridge_plan;
pub(crate) mod budget;
pub(crate) mod check;
pub(crate) mod clients;
pub mod history;
pub(crate) mod plan;
pub(crate) mod session_plan;
pub(crate) mod watch;

use std::rc::Rc;

use self::history::MqttHistory;
use crate::history::{Failure, History};
use crate::run::{CheckInput, Checked, Judged, Run, Workload};

pub(crate) use plan::MqttPlan;

impl Workload for MqttPlan {
    fn start(&self, run: &Rc<Run>) {
        clients::start(run, self);
    }

    fn finish<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(clients::finish(run))
    }

    fn check(&self, _: &Run, input: &CheckInput<'_>) -> Result<Judged, Failure> {
        check::check(input)
    }
}

impl History {
    fn mqtt(&self) -> &MqttHistory {
        self.of()
    }

    fn mqtt_mut(&mut self) -> &mut MqttHistory {
        self.of_mut()
    }
}
