//! The sites that push to this cluster, each with its last report (ADR 57).

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_types::{Site, SiteKey};

use crate::MetadataRecord;

/// Any user who may write can report a site, and each takes memory on all brokers.
pub(crate) const SITES_MAX: usize = 10_000;

/// Each site with its new state, or with `None` if it is forgotten.
pub type SiteChanges = Vec<(SiteKey, Option<Site>)>;

/// All sites. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sites(Arc<BTreeMap<SiteKey, Site>>);

impl Sites {
    /// The sites, sorted by user.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&SiteKey, &Site)> + Clone {
        self.0.iter()
    }

    /// The site with this `key`.
    #[must_use]
    pub fn get(&self, key: &SiteKey) -> Option<&Site> {
        self.0.get(key)
    }

    /// Whether another site can be added.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.0.len() < SITES_MAX
    }

    /// Those of `changes` that change something and fit. A delayed report replaces no later one.
    pub(crate) fn effective(&self, changes: &SiteChanges) -> SiteChanges {
        let mut room = SITES_MAX.saturating_sub(self.0.len());
        let is_effective = |(key, new): &&(SiteKey, Option<Site>)| match (self.0.get(key), new) {
            (Some(old), Some(new)) => {
                // A larger difference is a step of the clock.
                new.contact_ms > old.contact_ms || new.is_silent(old.contact_ms)
            }
            (None, Some(_)) => room.checked_sub(1).inspect(|left| room = *left).is_some(),
            (old, None) => old.is_some(),
        };
        changes.iter().filter(is_effective).cloned().collect()
    }

    pub(crate) fn apply(&mut self, changes: &SiteChanges) {
        let sites = Arc::make_mut(&mut self.0);
        for (key, site) in changes.iter().cloned() {
            match site {
                Some(site) => sites.insert(key, site),
                None => sites.remove(&key),
            };
        }
    }

    /// The record for a snapshot.
    pub(crate) fn record(&self) -> Option<MetadataRecord> {
        let sites = self
            .iter()
            .map(|(key, site)| (key.clone(), Some(site.clone())));
        (!self.0.is_empty()).then(|| MetadataRecord::SitesChanged {
            changes: sites.collect(),
        })
    }
}
