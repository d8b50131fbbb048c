//! An admin client that moves MQTT topics between partitions: it changes the mapping rules, and adds
//! partitions to `mqtt.mapped`.

use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_mqtt::topic;
use highwater_sim_runtime::stream;

use crate::client::configurer::Configurer;
use crate::exec;
use crate::history::MAPPED_TOPIC_NAME;
use crate::plan::{one_of, pick};
use crate::run::{Phase, Run};

pub(super) const NAME: &str = "mqtt-routing";

/// The brokers keep the order across 64 changes, and the reconfigurer makes some too.
const CHANGES_MAX: usize = 30;

const RULES: [&str; 5] = [
    "",
    "b/# -> mqtt.mapped",
    "b/# -> mqtt.mapped, a/y/# -> mqtt.mapped",
    "b/# -> mqtt.mapped hash 2, a/# -> mqtt.messages hash 2",
    "a/y/# -> mqtt.mapped hash 1, # -> mqtt.messages hash 1",
];

/// Whether one of the rules maps the topic `name` to `mqtt.mapped`.
pub(super) fn may_be_mapped(name: &str) -> bool {
    topic::matches("b/#", name) || topic::matches("a/y/#", name)
}

/// Makes random changes until the faults end.
pub(super) async fn run(run: Rc<Run>, pause_max: Duration) {
    let mut client = Configurer::new(Rc::clone(&run), NAME);
    let rng = &mut stream(run.plan.seed, NAME);

    for _ in (0..CHANGES_MAX).take_while(|_| run.phase.get() == Phase::Faults) {
        let result = if pick(rng, 0, 3) == 0 {
            client.add_partition_to(MAPPED_TOPIC_NAME).await
        } else {
            let others = run.setup.mapping_rules.join(", ");
            client
                .set_rules(format!("{others}, {}", one_of(rng, &RULES)))
                .await
        };
        if let Err(error) = result {
            run.log_error(NAME, &error);
        }
        exec::sleep(Duration::from_millis(pick(
            rng,
            0,
            pause_max.as_millis() as u64,
        )))
        .await;
    }
}
