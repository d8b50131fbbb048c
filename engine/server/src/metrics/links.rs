//! The metrics of the links to other clusters, of which there are at most 100, and of the sites.

use std::collections::BTreeMap;

use highwater_link::{Links, Uncopied};
use highwater_metadata::MetadataState;
use highwater_protocol_admin::sites::CommandBacklog;
use highwater_types::SiteKey;

use super::{Metric as M, Scrape};

pub(super) fn add(scrape: &mut Scrape, state: &MetadataState, links: &Links) {
    let statuses = &links.statuses();
    for link in state.links().iter() {
        let (name, uncopied) = (&link.definition.name, Uncopied::of(state, link, statuses));
        scrape.count(M::LinkMissed, &[name], uncopied.missed_count);
        scrape.count(M::LinkSkipped, &[name], uncopied.skipped_count);
        let Some(status) = statuses.iter().find(|status| status.name == *name) else {
            continue;
        };
        let totals = status.summary().totals;
        for (metric, value) in [
            (M::LinkConnected, status.failure.is_none().into()),
            (M::LinkLag, totals.lag_records),
            (M::LinkStopped, totals.stopped_count as u64),
            (M::LinkRecords, status.record_count),
            (M::LinkBytes, status.wire_bytes),
            (M::LinkLooped, status.looped_count),
            (M::LinkPossibleRepeats, links.possible_repeat_count(link.id)),
        ] {
            scrape.count(metric, &[name], value);
        }
        scrape.add(M::LinkLagTime, &[name], totals.lag_ms as f64 / 1e3);
    }
}

pub(super) fn add_sites(
    scrape: &mut Scrape,
    state: &MetadataState,
    backlogs: &BTreeMap<SiteKey, CommandBacklog>,
    now_ms: i64,
) {
    for (key, site) in state.sites().iter() {
        let (user, report) = (&key.user, &site.report);
        let (cluster_id, link) = (&report.cluster_id, &report.link_name);
        scrape.add(
            M::SiteContactAge,
            &[user, cluster_id, link],
            site.age_ms(now_ms) as f64 / 1e3,
        );
        scrape.count(M::SiteInfo, &[user, cluster_id, link, &report.version], 1);
        if let Some(lag_records) = report.lag_records.filter(|_| !site.is_silent(now_ms)) {
            scrape.count(M::SiteLag, &[user, cluster_id, link], lag_records);
            scrape.add(
                M::SiteLagTime,
                &[user, cluster_id, link],
                report.lag_ms as f64 / 1e3,
            );
        }
        if let Some(backlog) = backlogs.get(key) {
            scrape.count(M::SiteCommands, &[user, cluster_id, link], backlog.count);
        }
    }
}
