//! Calls the other cluster regularly, so that an idle link notices an outage. A Highwater is told how the
//! link is doing, and that it was removed.

use std::sync::Arc;
use std::time::Duration;

use highwater_kafka_client::ClientError;
use highwater_protocol_admin::sites::ReportSite;
use highwater_runtime::task::{select_biased, timeout};
use highwater_runtime::{Backoff, interval};
use highwater_types::{Link, Site, SiteReport};

use crate::Links;
use crate::context::LinkContext;
use crate::remote::{Remote, RemoteError, call_admin, new_client};
use crate::status::Task;

const INTERVAL: Duration = Duration::from_millis(Site::REPORT_INTERVAL_MS);
/// How long the removal of a link may take to reach the other cluster. Otherwise the site falls silent there.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until the link stops. It reports only while this broker is the controller.
pub(crate) async fn run(links: &Links, context: &Arc<LinkContext>) {
    let mut last = None;
    select_biased(
        context.stopping(),
        Box::pin(report_regularly(links, context, &mut last)),
    )
    .await;
    let is_removed = context.link().is_none() && context.broker.metadata().is_controller();
    if let Some(link) = last.filter(|_| is_removed) {
        timeout(
            context.runtime(),
            REMOVAL_TIMEOUT,
            Box::pin(report_removal(context, &link)),
        )
        .await;
    }
}

/// On a new connection, because that of the last report may have ended since.
async fn report_removal(context: &LinkContext, link: &Link) -> Result<(), ClientError> {
    let client = new_client(
        &context.broker,
        Arc::clone(&context.dialer),
        &context.memory,
        &link.definition,
    );
    client.metadata(Some(&[]), false).await?;
    let (link, report) = (link.id, None);
    call_admin(
        &client.any_connection().await?,
        &ReportSite { link, report },
    )
    .await
    .map(drop)
}

/// Never completes. `last` is the link, unless its removal needs no report: the other cluster is no Highwater,
/// or the link is paused, and so may be the copy of one that still runs.
async fn report_regularly(links: &Links, context: &Arc<LinkContext>, last: &mut Option<Arc<Link>>) {
    let (runtime, metadata) = (context.runtime(), context.broker.metadata());
    let (mut remote, mut backoff) = (Remote::new(context), Backoff::OUTAGE);
    let (mut has_failed, mut is_other_product) = (false, false);
    loop {
        if let Some(link) = context.link() {
            *last = (!context.is_paused() && !is_other_product).then_some(link);
        }
        // The link's tasks need a moment to report their partitions.
        runtime.sleep(interval::SLOW_TICK).await;
        let link = context.link();
        let Some(link) = link.filter(|_| metadata.is_controller()) else {
            remote = Remote::new(context);
            context.status.succeed(Task::Reports);
            continue;
        };
        let pause = match report(links, &remote, &link).await {
            Ok(is_highwater) => {
                context.status.succeed(Task::Reports);
                (backoff, has_failed, is_other_product) = (Backoff::OUTAGE, false, !is_highwater);
                last.take_if(|_| is_other_product);
                INTERVAL - interval::SLOW_TICK
            }
            Err(error) => {
                // The first failure may be that of a connection to a broker that has restarted.
                if std::mem::replace(&mut has_failed, true) {
                    context.status.fail(Task::Reports, &error);
                }
                backoff.next_delay()
            }
        };
        let has_changed = || {
            context
                .link()
                .is_none_or(|new| new.definition != link.definition)
        };
        timeout(runtime, pause, metadata.wait_until(has_changed)).await;
    }
}

/// Returns whether the other cluster is a Highwater.
async fn report(links: &Links, remote: &Remote, link: &Arc<Link>) -> Result<bool, RemoteError> {
    let connection = remote
        .refresh(Some(&[]), false)
        .await?
        .client
        .any_connection()
        .await?;
    if !connection.is_highwater() {
        return Ok(false);
    }
    let statuses = links.describe(std::slice::from_ref(link)).await;
    let summary = statuses[0].summary();
    let report = SiteReport {
        cluster_id: links.broker.metadata().state().cluster_id().to_string(),
        link_name: link.definition.name.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        takes_commands: !link.definition.down().is_empty(),
        is_blocked: summary
            .problems
            .iter()
            .any(|(_, problem)| problem.needs_operator),
        lag_records: summary
            .totals
            .is_lag_exact
            .then_some(summary.totals.lag_records),
        lag_ms: summary.totals.lag_ms,
    };
    let request = ReportSite {
        link: link.id,
        report: Some(report),
    };
    // An older release does not know the request, and a user without rights has other problems.
    _ = call_admin(&connection, &request).await?;
    Ok(true)
}
