//! The part of [`super::inclusion`] that is about objects, and about branches that exclude each other.

use std::collections::BTreeSet;

use super::inclusion::{Inclusion, Written};
use super::types::OBJECT;
use super::{ANYTHING, NOTHING, Node, NodeId};
use crate::work::{Checked, at, mismatch, mismatch_at};

const OPEN_WRITER: &str = "the reader restricts the property, but the writer allows any value there, \
    because it does not declare the property and lacks \"additionalProperties\": false";

impl Inclusion<'_> {
    pub(super) fn objects(&self, reader: &Node, written: &Written) -> Checked {
        let required = self.required(written)?;
        self.work.spend(reader.values("required").len())?;
        if let Some(name) = reader.required().find(|name| !required.contains(name)) {
            let why = "the reader requires the property, and the writer does not";
            return mismatch_at(&name, why);
        }
        let declared = self.nodes_of(written).chain([reader]);
        let names = BTreeSet::from_iter(declared.flat_map(|node| node.named("properties").keys()));
        self.work.spend(names.len())?;
        for name in names {
            let values = self.property(written, name)?;
            for id in reader.property(name, self.work)? {
                let result = match self.includes_all_of(id, &values) {
                    Err(_) if id == NOTHING => {
                        mismatch("the writer allows the property, and the reader does not")
                    }
                    Err(_) if values.is_empty() => mismatch(OPEN_WRITER),
                    result => result,
                };
                at(name, result)?;
            }
        }
        for pattern in reader.named("patternProperties").keys() {
            self.undeclared(reader, Some(pattern), written)?;
        }
        self.undeclared(reader, None, written)
    }

    /// Checks the reader's subschema for the properties that neither schema declares: those that match
    /// `pattern`, or else none of its patterns. One node of the writer must restrict them enough.
    fn undeclared(&self, reader: &Node, pattern: Option<&str>, written: &Written) -> Checked {
        let own = reader.named("patternProperties");
        let (keyword, id) = match (pattern, reader.one("additionalProperties")) {
            (Some(pattern), _) => ("patternProperties", own[pattern]),
            (None, Some(id)) => ("additionalProperties", id),
            (None, None) => return Ok(()),
        };
        let is_covered = |other: &str| pattern.is_none() && own.contains_key(other);
        let is_included = |case: NodeId| self.includes_all_of(id, &[case]).is_ok();
        for writer in self.nodes_of(written).chain([&self.writer[ANYTHING]]) {
            let patterns = writer.named("patternProperties");
            self.work.spend(patterns.len())?;
            let others = patterns.iter().filter(|(other, _)| !is_covered(other));
            let rest = writer.one("additionalProperties").unwrap_or(ANYTHING);
            let is_enough = match pattern.and_then(|pattern| patterns.get(pattern)) {
                Some(same) => is_included(*same),
                None => others.map(|(_, id)| *id).chain([rest]).all(is_included),
            };
            if is_enough {
                return Ok(());
            }
        }
        let why = format!("the writer allows properties that the reader's \"{keyword}\" does not");
        mismatch(why)
    }

    fn required(&self, written: &Written) -> Checked<BTreeSet<&str>> {
        let names = BTreeSet::from_iter(self.nodes_of(written).flat_map(Node::required));
        self.work.spend(names.len()).map(|()| names)
    }

    /// The writer's subschemas for the property `name`.
    fn property(&self, written: &Written, name: &str) -> Checked<Vec<NodeId>> {
        let mut ids = Vec::new();
        for node in self.nodes_of(written) {
            self.work.spend(1)?;
            ids.extend(node.property(name, self.work)?);
        }
        Ok(ids)
    }

    /// Whether the reader's subschema `id` is known to accept nothing of `written`.
    pub(super) fn excludes(&self, id: NodeId, written: &Written) -> Checked<bool> {
        let _level = self.work.enter()?;
        let reader = &self.reader[id];
        if let Some(target) = reader.one("$ref").filter(|_| reader.is_legacy) {
            return self.excludes(target, written);
        } else if reader.types() & written.types == 0 {
            return Ok(true);
        } else if let Some(values) = self.values_of(written)? {
            return Ok(values.iter().all(|value| self.validate(id, value).is_err()));
        }
        for part in reader.parts() {
            if self.excludes(part, written)? {
                return Ok(true);
            }
        }
        if written.types != OBJECT {
            return Ok(false);
        }
        // A property that either side requires has no value that both accept.
        let mut required = self.required(written)?;
        required.extend(reader.required());
        for name in required {
            let values = self.property(written, name)?;
            let values = self.all_of(&values)?;
            let mut accepted = reader.property(name, self.work)?.into_iter();
            if values.types == 0 || accepted.any(|id| self.excludes(id, &values).unwrap_or(false)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
