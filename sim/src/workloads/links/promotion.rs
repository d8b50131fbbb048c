//! A migration: the applications at the source stop one after the other, and the link is promoted.

use std::cell::Cell;
use std::time::Duration;

use highwater_protocol_admin::links::{PromoteLink, Promotion};
use highwater_runtime::task::{Either, select_biased};
use highwater_sim_runtime::SimRng;

use super::pair::{LINK, Pair, metadata_of, rng_of};
use super::plan::Obstacle;
use super::topics::ORDERS;
use super::writers::Writer;
use super::{groups, ledger, operator};
use crate::client::private_api;
use crate::client::retry::retry;
use crate::exec;
use crate::history::Failure;
use crate::plan::pick;

const NAME: &str = "migration";

/// The pause of the last writer at the source.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);

/// How often the promotion is tried while it must fail, unless it is rejected earlier.
const EARLY_ATTEMPTS: usize = 3;

/// Starts the migration. [`State::is_promoted`](super::pair::State::is_promoted) reports its end.
pub(super) fn start(pair: &Pair, obstacle: Obstacle) {
    let pair = pair.clone();
    exec::spawn(async move {
        match migrate(&pair, obstacle).await {
            Ok(()) => pair.state().is_promoted.set(true),
            Err(failure) => pair.here.fail(failure),
        }
    });
}

async fn migrate(pair: &Pair, obstacle: Obstacle) -> Result<(), Failure> {
    let rng = &mut rng_of(&pair.here, NAME);
    pair.sleep_until(match obstacle {
        Obstacle::Writes => Duration::MAX,
        _ => exec::now() + pair.plan.promote_at,
    })
    .await;
    pair.state().is_migrating.set(true);
    while pair.state().client_count.get() > 0 {
        exec::sleep(Duration::from_millis(100)).await;
    }
    pair.here
        .log(NAME, format!("the only obstacle will be: {obstacle:?}"));
    // Any attempt may succeed once its obstacle is gone.
    let comparison = operator::compare(&pair.here).await?;
    pair.state().comparison.replace(Some(comparison));
    let mut writer = Writer::new(pair, &pair.other, NAME);
    match obstacle {
        Obstacle::Member => {
            expect_rejection(pair, "a member in a group", rng).await?;
            groups::leave(pair).await?;
        }
        Obstacle::Transaction => {
            groups::leave(pair).await?;
            loop {
                writer.init_transactions().await?;
                if writer.write_in_transaction((ORDERS, 0)).await.is_ok() {
                    break;
                }
            }
            expect_rejection(pair, "an open transaction", rng).await?;
            writer.init_transactions().await?;
        }
        Obstacle::Writes => {
            groups::leave(pair).await?;
            writer.write_batch((ORDERS, 0)).await?;
            write_during(&mut writer, expect_rejection(pair, "new writes", rng)).await?;
        }
    }
    promote(pair, rng).await
}

/// Keeps writing until `attempts` ends, and completes the last write.
async fn write_during(
    writer: &mut Writer,
    attempts: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let result = Cell::new(None);
    let attempts = async {
        result.set(Some(attempts.await));
        std::future::pending::<Result<(), Failure>>().await
    };
    let writes = async {
        loop {
            writer.write_batch((ORDERS, 0)).await?;
            exec::sleep(WRITE_INTERVAL).await;
            if let Some(result) = result.take() {
                return result;
            }
        }
    };
    let (Either::First(result) | Either::Second(result)) = select_biased(attempts, writes).await;
    result
}

/// Tries to promote despite `obstacle`. Ends with the group's last commit, because an attempt without a
/// response may succeed as soon as the obstacle is gone.
async fn expect_rejection(pair: &Pair, obstacle: &str, rng: &mut SimRng) -> Result<(), Failure> {
    for _ in 0..EARLY_ATTEMPTS {
        if let Ok(Promotion::Rejected { .. }) = attempt(pair, rng).await {
            pair.mark("workload.link-promotion-rejected");
            break;
        }
        exec::sleep(Duration::from_millis(500)).await;
    }
    // The link's periodic copy resumes after each attempt, and is meant to miss this commit.
    exec::sleep(Duration::from_millis(500)).await;
    groups::commit_final(pair).await?;
    if is_linked(pair) {
        return Ok(());
    }
    let what = format!("the link was promoted although the source has {obstacle}");
    Err(Failure::safety(
        "promotion: it is rejected while the source is in use",
        what,
    ))
}

async fn promote(pair: &Pair, rng: &mut SimRng) -> Result<(), Failure> {
    retry(
        &pair.here,
        pair.here.plan.safety + Duration::from_secs(120),
        async || {
            operator::delete_outdated_table(pair).await?;
            let result = attempt(pair, rng).await;
            if !is_linked(pair) {
                return Ok(());
            }
            let property = "promotion: it succeeds once the source is idle";
            let what = match result {
                Ok(Promotion::Done { .. }) => {
                    return Err(Failure::safety(
                        property,
                        "the promoted link still exists".to_owned(),
                    ));
                }
                Ok(Promotion::CatchingUp { lag_records }) => {
                    format!("{lag_records} offsets remain")
                }
                Ok(Promotion::Rejected { reasons }) => reasons.join(" "),
                Err(error) => error,
            };
            exec::sleep(Duration::from_millis(400)).await;
            Err(Failure::liveness(property, what))
        },
    )
    .await?;
    pair.mark("workload.link-promoted");
    Ok(())
}

async fn attempt(pair: &Pair, rng: &mut SimRng) -> Result<Promotion, String> {
    let (run, request) = (
        &pair.here,
        PromoteLink {
            name: LINK.to_owned(),
        },
    );
    let response =
        private_api::call(run, pick(rng, 1, run.plan.brokers.into()) as u8, &request).await;
    run.log(NAME, format!("promote: {response:?}"));
    response
        .ok_or("no response")?
        .map_err(|rejection| rejection.to_string())
}

fn is_linked(pair: &Pair) -> bool {
    ledger::update(pair);
    metadata_of(&pair.here).links().named(LINK).is_some()
}
