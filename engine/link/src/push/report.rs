//! Tells a Highwater to which the link pushes how the link is doing, and that it was removed.

use std::sync::Arc;
use std::time::Duration;

use highwater_kafka_client::Connection;
use highwater_protocol_admin::sites::ReportSite;
use highwater_runtime::task::{select_biased, timeout};
use highwater_runtime::{Backoff, interval};
use highwater_types::{Link, Site, SiteReport};

use crate::Links;
use crate::context::LinkContext;
use crate::remote::{Remote, RemoteError, call_admin};

const INTERVAL: Duration = Duration::from_millis(Site::REPORT_INTERVAL_MS);
/// How often another product is checked for having been replaced by a Highwater.
const OTHER_PRODUCT_INTERVAL: Duration = Duration::from_secs(600);
/// How long the removal of a link may take to reach the other cluster. Otherwise the site falls silent there.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until the link stops. It reports only while this broker is the controller.
pub(crate) async fn run(links: &Links, context: &Arc<LinkContext>) {
    let mut last: Option<Connection> = None;
    select_biased(
        context.stopping(),
        Box::pin(report_regularly(links, context, &mut last)),
    )
    .await;
    if let Some(connection) = last.filter(|_| context.link().is_none()) {
        let (link, report) = (context.id, None);
        let request = ReportSite { link, report };
        timeout(
            context.runtime(),
            REMOVAL_TIMEOUT,
            call_admin(&connection, &request),
        )
        .await;
    }
}

/// Never completes. `last` is the connection of the last report.
async fn report_regularly(
    links: &Links,
    context: &Arc<LinkContext>,
    last: &mut Option<Connection>,
) {
    let (runtime, metadata) = (context.runtime(), context.broker.metadata());
    let (mut remote, mut backoff) = (Remote::new(context), Backoff::OUTAGE);
    loop {
        // The link's tasks need a moment to report their partitions.
        runtime.sleep(interval::SLOW_TICK).await;
        let link = context.link();
        let Some(link) = link.filter(|_| metadata.is_controller()) else {
            (remote, *last) = (Remote::new(context), None);
            continue;
        };
        let pause = match report(links, &remote, &link).await {
            Ok(Some(connection)) => {
                (backoff, *last) = (Backoff::OUTAGE, Some(connection));
                INTERVAL - interval::SLOW_TICK
            }
            Ok(None) => {
                (remote, *last) = (Remote::new(context), None);
                OTHER_PRODUCT_INTERVAL
            }
            // The task that sends the records shows such failures.
            Err(_) => backoff.next_delay(),
        };
        let has_changed = || {
            context
                .link()
                .is_none_or(|it| it.definition != link.definition)
        };
        timeout(runtime, pause, metadata.wait_until(has_changed)).await;
    }
}

/// Returns the connection, unless the other cluster is no Highwater.
async fn report(
    links: &Links,
    remote: &Remote,
    link: &Arc<Link>,
) -> Result<Option<Connection>, RemoteError> {
    let connection = remote
        .refresh(Some(&[]), false)
        .await?
        .client
        .any_connection()
        .await?;
    if !connection.is_highwater() {
        return Ok(None);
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
    Ok(Some(connection))
}
