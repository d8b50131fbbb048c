//! Checks a document against a JSON Schema. `format` is an annotation, as the specification has it.

use std::collections::BTreeSet;

use regex_lite::RegexBuilder;
use serde_json::{Map, Value};

use super::types::{self, Types};
use super::{JsonSchema, Node, NodeId};
use crate::work::{Checked, Work, at, brief, mismatch, mismatch_at};

/// The keywords whose meaning depends on other subschemas.
pub(super) const CONTEXTUAL: [&str; 4] = [
    "$dynamicRef",
    "$recursiveRef",
    "unevaluatedItems",
    "unevaluatedProperties",
];

/// The size of a compiled pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 64 << 10;

impl JsonSchema {
    pub(crate) fn validate(&self, document: &Value) -> Result<(), String> {
        let nodes = &self.nodes;
        Work::run(|work| Validation { nodes, work }.check(self.root, document))
    }
}

impl Node {
    pub(super) fn types(&self) -> Types {
        let types = self.value("type").and_then(Value::as_u64);
        types.map_or(types::ALL, |types| types as Types)
    }

    /// The subschemas for the property `name`.
    pub(super) fn property(&self, name: &str, work: &Work) -> Checked<Vec<NodeId>> {
        let mut ids = Vec::from_iter(self.named("properties").get(name).copied());
        for (pattern, id) in self.named("patternProperties") {
            if matches(pattern, name, work)? {
                ids.push(*id);
            }
        }
        if ids.is_empty() {
            ids.extend(self.one("additionalProperties"));
        }
        Ok(ids)
    }
}

fn matches(pattern: &str, text: &str, work: &Work) -> Checked<bool> {
    // A counted repetition can make the library fall back to its slowest engine.
    let weight = if pattern.contains('{') { 8 } else { 1 };
    work.spend(16 + pattern.len() + weight * text.len())?;
    let mut builder = RegexBuilder::new(pattern);
    let unsupported = |error| format!("the pattern {} is not supported: {error}", brief(&pattern));
    match builder.size_limit(PATTERN_BYTES_MAX).build() {
        Ok(regex) => Ok(regex.is_match(text)),
        Err(error) => work.give_up(|| unsupported(error)),
    }
}

/// A text that is equal for equal values, at the cost of its length.
fn canonical(value: &Value, work: &Work) -> Checked<String> {
    let mut value = value.clone();
    types::normalize(&mut value);
    let text = value.to_string();
    work.spend(1 + text.len() / 16).map(|()| text)
}

pub(super) struct Validation<'a> {
    pub(super) nodes: &'a [Node],
    pub(super) work: &'a Work,
}

impl Validation<'_> {
    pub(super) fn check(&self, id: NodeId, value: &Value) -> Checked {
        let _level = self.work.enter()?;
        let node = &self.nodes[id];
        self.scalar(node, value)?;
        self.combinators(node, value)?;
        match value {
            Value::Array(items) => self.array(node, items),
            Value::Object(object) => self.object(node, object, value),
            _ => Ok(()),
        }
    }

    fn scalar(&self, node: &Node, value: &Value) -> Checked {
        let violates = |keyword: &str| mismatch(format!("{} violates \"{keyword}\"", brief(value)));
        if let Some(key) = CONTEXTUAL.iter().find(|key| node.has(key)) {
            return self.work.give_up(|| format!("\"{key}\" cannot be checked"));
        }
        match node.types() {
            0 => return mismatch("the schema allows no value"),
            types if types & types::of(value) == 0 => return violates("type"),
            _ => {}
        }
        for keyword in ["enum", "const"] {
            if node.has(keyword) && !self.is_among(value, node.values(keyword))? {
                return violates(keyword);
            }
        }
        for (bound, limit) in node.bounds(types::of(value)) {
            self.work.spend(value.as_str().map_or(0, str::len) / 256)?;
            let size = match value {
                Value::String(text) => text.chars().count().into(),
                Value::Array(items) => items.len().into(),
                Value::Object(object) => object.len().into(),
                number => number.clone(),
            };
            if !bound.admits(&size, limit) {
                return violates(bound.keyword);
            }
        }
        let pattern = node.value("pattern").and_then(Value::as_str);
        match (value, node.value("multipleOf"), pattern) {
            (Value::Number(_), Some(factor), _) if !types::is_multiple(value, factor) => {
                violates("multipleOf")
            }
            (Value::String(text), _, Some(pattern)) if !matches(pattern, text, self.work)? => {
                violates("pattern")
            }
            _ => Ok(()),
        }
    }

    fn is_among(&self, value: &Value, allowed: &[Value]) -> Checked<bool> {
        if value.is_string() {
            self.work.spend(allowed.len() / 64)?;
            return Ok(allowed.contains(value));
        }
        let text = canonical(value, self.work)?;
        for other in allowed {
            if canonical(other, self.work)? == text {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn combinators(&self, node: &Node, value: &Value) -> Checked {
        node.parts().try_for_each(|part| self.check(part, value))?;
        let fits = |id: NodeId| self.check(id, value).is_ok();
        for (keyword, count_max) in [("anyOf", usize::MAX), ("oneOf", 1)] {
            let count = node.list(keyword).iter().filter(|id| fits(**id)).count();
            if node.has(keyword) && !(1..=count_max).contains(&count) {
                let value = brief(value);
                return mismatch(format!("{value} fits {count} branches of \"{keyword}\""));
            }
        }
        if node.one("not").is_some_and(fits) {
            return mismatch(format!("{} violates \"not\"", brief(value)));
        }
        let holds = node.one("if").map(fits);
        let consequence = holds.and_then(|holds| node.one(if holds { "then" } else { "else" }));
        consequence.map_or(Ok(()), |id| self.check(id, value))
    }

    fn array(&self, node: &Node, items: &[Value]) -> Checked {
        let mut seen = BTreeSet::new();
        let is_unique = node.value("uniqueItems") == Some(&Value::Bool(true));
        for (index, item) in items.iter().enumerate() {
            at(&index, self.check(node.item(index), item))?;
            if is_unique && !seen.insert(canonical(item, self.work)?) {
                return mismatch_at(&index, "the item violates \"uniqueItems\"");
            }
        }
        let Some(wanted) = node.one("contains") else {
            return Ok(());
        };
        let fits = |item: &&Value| self.check(wanted, item).is_ok();
        let count = items.iter().filter(fits).count();
        let limit = |keyword| node.value(keyword).and_then(Value::as_f64);
        let counts = limit("minContains").unwrap_or(1.0)..=limit("maxContains").unwrap_or(f64::MAX);
        if !counts.contains(&(count as f64)) {
            return mismatch(format!("{count} items fit \"contains\""));
        }
        Ok(())
    }

    fn object(&self, node: &Node, object: &Map<String, Value>, whole: &Value) -> Checked {
        let mut required = Vec::from_iter(node.values("required"));
        let lists = node.value("dependentRequired").unwrap_or_default();
        for (name, value) in object {
            self.work.spend(1)?;
            for id in node.property(name, self.work)? {
                at(name, self.check(id, value))?;
            }
            if let Some(id) = node.one("propertyNames") {
                self.check(id, &name.as_str().into())?;
            }
            if let Some(id) = node.named("dependentSchemas").get(name) {
                self.check(*id, whole)?;
            }
            required.extend(lists[name].as_array().into_iter().flatten());
        }
        self.work.spend(required.len())?;
        let mut names = required.into_iter().filter_map(Value::as_str);
        let missing = names.find(|name| !object.contains_key(*name));
        missing.map_or(Ok(()), |name| {
            mismatch_at(&name, "the required property is missing")
        })
    }
}
