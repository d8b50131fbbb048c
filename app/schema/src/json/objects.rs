//! The part of [`super::inclusion`] that is about objects, and about branches that exclude each other.

use std::collections::BTreeSet;

use serde_json::Value;

use super::inclusion::{Inclusion, Written};
use super::types::OBJECT;
use super::validate::Validation;
use super::{ANYTHING, NOTHING, Node, NodeId};
use crate::work::{Checked, at, mismatch, mismatch_at};

const OPEN_WRITER: &str = "the reader restricts the property, but the writer allows any value there, \
    because it does not declare the property and lacks \"additionalProperties\": false";

impl<'a> Inclusion<'a> {
    pub(super) fn objects(&self, reader: &'a Node, written: &Written) -> Checked {
        let required = self.required(written)?;
        self.work.spend(reader.values("required").len())?;
        let mut needed = reader.values("required").iter().filter_map(Value::as_str);
        if let Some(name) = needed.find(|name| !required.contains(name)) {
            return mismatch_at(
                &name,
                "the reader requires the property, and the writer does not",
            );
        }
        let declared = self.nodes_of(written).chain([reader]);
        let names = BTreeSet::from_iter(declared.flat_map(|node| node.named("properties").keys()));
        self.work.spend(names.len())?;
        for name in names {
            let values = self.property(written, name)?;
            for id in reader.property(name, self.work)? {
                let result = match self.includes_all_of(id, values.iter().copied()) {
                    Err(_) if id == NOTHING => {
                        mismatch("the writer allows the property, and the reader does not")
                    }
                    Err(_) if values.is_empty() => mismatch(OPEN_WRITER),
                    result => result,
                };
                at(name, result)?;
            }
        }
        let patterns = reader.named("patternProperties").iter();
        let patterns = patterns.map(|(pattern, id)| (Some(pattern), *id));
        for (pattern, id) in patterns.chain(reader.one("additionalProperties").map(|id| (None, id)))
        {
            self.undeclared(reader, pattern, id, written)?;
        }
        Ok(())
    }

    /// Checks the reader's subschema `id` for the properties that neither schema declares: those that
    /// match `pattern`, or else none of its patterns. One node of the writer must restrict them enough.
    fn undeclared(
        &self,
        reader: &Node,
        pattern: Option<&String>,
        id: NodeId,
        written: &Written,
    ) -> Checked {
        for writer in self.nodes_of(written).chain([&self.writer[ANYTHING]]) {
            let patterns = writer.named("patternProperties");
            self.work.spend(patterns.len())?;
            let is_covered = |other: &String| {
                pattern.is_none() && reader.named("patternProperties").contains_key(other)
            };
            let others = patterns
                .iter()
                .filter(|(other, _)| !is_covered(other))
                .map(|(_, id)| *id);
            let cases = match pattern.and_then(|pattern| patterns.get(pattern)) {
                Some(same) => vec![*same],
                None => others
                    .chain([writer.one("additionalProperties").unwrap_or(ANYTHING)])
                    .collect(),
            };
            if cases
                .iter()
                .all(|case| self.includes_all_of(id, [*case]).is_ok())
            {
                return Ok(());
            }
        }
        let keyword = if pattern.is_some() {
            "patternProperties"
        } else {
            "additionalProperties"
        };
        mismatch(format!(
            "the writer allows properties that the reader's \"{keyword}\" does not"
        ))
    }

    fn required(&self, written: &Written) -> Checked<BTreeSet<&'a str>> {
        let names = self
            .nodes_of(written)
            .flat_map(|node| node.values("required"));
        let names = BTreeSet::from_iter(names.filter_map(Value::as_str));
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
            let (nodes, work) = (self.reader, self.work);
            let validation = Validation { nodes, work };
            return Ok(values
                .iter()
                .all(|value| validation.check(id, value).is_err()));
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
        required.extend(reader.values("required").iter().filter_map(Value::as_str));
        for name in required {
            let values = self.property(written, name)?;
            let values = self.all_of(values)?;
            let mut accepted = reader.property(name, self.work)?.into_iter();
            if values.types == 0 || accepted.any(|id| self.excludes(id, &values).unwrap_or(false)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
