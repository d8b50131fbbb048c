//! Reports the sites that are silent, or whose link waits for an operator.

use highwater_metadata::MetadataState;

use super::facts::Affected;
use super::{Report, Status};

#[derive(Default)]
pub(super) struct SiteFacts {
    silent: Affected,
    blocked: Affected,
}

impl SiteFacts {
    pub(super) fn of(state: &MetadataState, now_ms: i64) -> Self {
        let mut facts = Self::default();
        for (key, site) in state.sites().iter() {
            let name = || format!("{} (cluster {})", key.user, site.report.cluster_id);
            if site.is_silent(now_ms) {
                facts.silent.add(None, name);
            } else if site.report.is_blocked {
                facts.blocked.add(None, name);
            }
        }
        facts
    }

    /// They are warnings, because this cluster works.
    pub(super) fn assess(&self, report: &mut Report) {
        let silent = "Sites have not reported for a minute. `highwater link sites` shows their last \
                      contact, and `highwater link forget` removes one that is gone for good.";
        let blocked = "The links of sites do not work completely. `highwater link status` at such a site \
                       says what to do.";
        for (sites, code, message) in [
            (&self.silent, "site_silent", silent),
            (&self.blocked, "site_blocked", blocked),
        ] {
            if sites.count > 0 {
                let reason = report.add(Status::Warning, code, message.to_owned());
                (reason.count, reason.details) = (Some(sites.count), sites.first.clone());
            }
        }
    }
}
