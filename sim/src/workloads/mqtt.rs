//! The MQTT workload: publishers, subscribers, sessions and wills.

pub(crate) mod bridge_plan;
pub(crate) mod budget;
pub(crate) mod check;
pub(crate) mod clients;
pub mod history;
pub(crate) mod plan;
pub(crate) mod session_plan;
pub(crate) mod unread;
pub(crate) mod watch;

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use self::history::{MqttHistory, Origin};
use crate::exec;
use crate::history::{Failure, History, TopicPartition};
use crate::run::{CheckInput, Checked, Judged, Run, Workload};

pub(crate) use plan::MqttPlan;

impl Workload for MqttPlan {
    fn youngest_stamped(
        &self,
        run: &Run,
        partition: TopicPartition,
        offsets: Range<i64>,
    ) -> Option<(Duration, i64)> {
        let history = run.history.borrow();
        let messages = history.mqtt().messages.iter();
        messages
            .filter(|it| it.partition == partition && it.origin != Origin::Kafka)
            .filter_map(|it| Some((exec::now() - it.sent, it.committed?.0)))
            .filter(|(_, offset)| offsets.contains(offset))
            .min()
    }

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
