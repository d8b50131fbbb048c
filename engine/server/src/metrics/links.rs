//! The metrics of the links to other clusters. Their only label is the link, of which there are at most 100.

use highwater_link::{Links, Uncopied};
use highwater_metadata::MetadataState;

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
