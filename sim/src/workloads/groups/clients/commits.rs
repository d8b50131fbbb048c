//! A standalone client that commits offsets sequentially for its own group.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;
use highwater_timeline::Actor;
use kafka_protocol::messages::OffsetCommitRequest;
use rand_chacha::rand_core::RngCore;

use crate::client::is_retriable;
use crate::client::offsets::commit_request;
use crate::client::route::Router;
use crate::exec;
use crate::history::{Failure, Outcome, TopicPartition};
use crate::mutant::Mutant;
use crate::run::{Phase, Run};

/// The group's name.
pub(crate) const GROUP: &str = "simple";

/// Commits increasing offsets until the faults end.
pub(crate) async fn run(run: Rc<Run>) {
    let mut rng = stream(run.plan.seed, "commits");
    let places = run.plain_partitions();
    let mut route = Router::new(&run, "commits");
    let mut next = 0;
    while run.phase.get() == Phase::Faults {
        let place = places[(rng.next_u64() % places.len() as u64) as usize];
        next += 1;
        let began = exec::now();
        if let Err(error) = commit(&run, &mut route, place, next).await {
            // A request does not outlive the process that it was sent to.
            let is_up = |broker| run.cluster.node(broker).broker().is_some();
            if run.plan.brokers > 1 && route.unanswered_since(began).is_some_and(is_up) {
                run.history
                    .borrow_mut()
                    .groups_mut()
                    .late_commits
                    .insert(next);
            }
            run.log_error("commits", &error);
            exec::sleep(Duration::from_millis(100)).await;
        }
        exec::sleep(Duration::from_millis(rng.next_u64() % 200)).await;
    }
}

async fn commit(
    run: &Run,
    route: &mut Router,
    place: TopicPartition,
    offset: i64,
) -> Result<(), ClientError> {
    let key = (GROUP.to_owned(), place);
    let at = {
        let mut history = run.history.borrow_mut();
        let all = history.groups_mut().commits.entry(key.clone()).or_default();
        all.push((offset, Outcome::Unknown));
        all.len() - 1
    };
    let request = commit_request(GROUP, place, offset);
    if run.plan.mutant == Some(Mutant::CommitLost) && offset % 5 == 0 {
        let mut history = run.history.borrow_mut();
        history
            .groups_mut()
            .commits
            .get_mut(&key)
            .expect("inserted above")[at]
            .1 = Outcome::Acked(exec::now());
        return Ok(());
    }
    let version = route.version::<OffsetCommitRequest>(8);
    let response = route.call_coordinator(GROUP, version, &request).await?;
    let code = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first());
    let Some(code) = code.map(|part| part.error_code) else {
        return Err(ClientError::Malformed(
            "OffsetCommit response omits the partition".to_owned(),
        ));
    };
    run.log(
        "commits",
        format!("{place}: commit of offset {offset}, error {code}"),
    );
    route.on_coordinator_error(GROUP, code);
    if code == 0 {
        let mut history = run.history.borrow_mut();
        history
            .groups_mut()
            .commits
            .get_mut(&key)
            .expect("inserted above")[at]
            .1 = Outcome::Acked(exec::now());
    } else if !is_retriable(code) {
        let what = format!("{place}: commit of offset {offset}, error {code}");
        run.fail(
            Failure::safety(
                "error codes: OffsetCommit returns only expected errors",
                what,
            )
            .about(Actor::Group(GROUP.to_owned())),
        );
    }
    Ok(())
}
