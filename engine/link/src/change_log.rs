//! Logs the links that are added, changed and removed.

use std::sync::Arc;

use highwater_metadata::links::Links;
use highwater_protocol_admin::link_summary::describe_definition;
use highwater_runtime::{Runtime, info};
use highwater_types::escaped;

/// Logs how `new` differs from `old`. The record of a removal has no name, so this compares states.
pub(crate) fn log_changes(runtime: &Runtime, old: &Links, new: &Links) {
    for link in old.iter().filter(|link| new.get(link.id).is_none()) {
        let name = &link.definition.name;
        if link.definition.is_push() {
            info!(runtime, "link {name} removed");
        } else {
            info!(runtime, "link {name} removed: its topics are writable");
        }
    }
    for link in new.iter() {
        let action = match old.get(link.id) {
            None => "added",
            Some(old) if Arc::ptr_eq(old, link) || old.definition == link.definition => continue,
            Some(_) => "changed",
        };
        let text = escaped(&describe_definition(&link.definition), &[]);
        info!(runtime, "link {} {action}: {text}", link.definition.name);
    }
}
