//! JSON Schema, draft 4 to 2020-12, as a graph of subschemas with one spelling for each keyword.

mod inclusion;
mod objects;
mod parse;
mod types;
mod validate;

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::schema::not_json;
use types::{BOUNDS, Bound, Types};

/// An index into [`JsonSchema::nodes`].
type NodeId = usize;

/// The subschemas `true` and `false`.
const ANYTHING: NodeId = 0;
const NOTHING: NodeId = 1;

/// A schema, with the subschemas that it uses of its references.
pub(crate) struct JsonSchema {
    nodes: Vec<Node>,
    root: NodeId,
}

/// The validation keywords of a subschema, as in draft 2020-12. Annotations are left out.
#[derive(Default)]
struct Node {
    keywords: BTreeMap<&'static str, Keyword>,
    /// Whether validators may ignore the keywords beside `$ref`, as they do up to draft 7.
    is_legacy: bool,
}

enum Keyword {
    Value(Value),
    One(NodeId),
    List(Vec<NodeId>),
    Named(BTreeMap<String, NodeId>),
}

impl Node {
    fn has(&self, keyword: &str) -> bool {
        self.keywords.contains_key(keyword)
    }

    fn value(&self, keyword: &str) -> Option<&Value> {
        match self.keywords.get(keyword)? {
            Keyword::Value(value) => Some(value),
            _ => None,
        }
    }

    /// The items of an array such as `required`.
    fn values(&self, keyword: &str) -> &[Value] {
        let values = self.value(keyword).and_then(Value::as_array);
        values.map_or(&[], Vec::as_slice)
    }

    fn one(&self, keyword: &str) -> Option<NodeId> {
        match self.keywords.get(keyword)? {
            Keyword::One(id) => Some(*id),
            _ => None,
        }
    }

    fn list(&self, keyword: &str) -> &[NodeId] {
        match self.keywords.get(keyword) {
            Some(Keyword::List(ids)) => ids,
            _ => &[],
        }
    }

    fn named(&self, keyword: &str) -> &BTreeMap<String, NodeId> {
        static NONE: BTreeMap<String, NodeId> = BTreeMap::new();
        match self.keywords.get(keyword) {
            Some(Keyword::Named(ids)) => ids,
            _ => &NONE,
        }
    }

    /// Its bounds that apply to any of `types`, with their limits.
    fn bounds(&self, types: Types) -> impl Iterator<Item = (&Bound, &Value)> {
        let bounds = BOUNDS.iter().filter(move |bound| bound.types & types != 0);
        bounds.filter_map(|bound| Some((bound, self.value(bound.keyword)?)))
    }

    fn required(&self) -> impl Iterator<Item = &str> {
        self.values("required").iter().filter_map(Value::as_str)
    }

    /// The subschema for the item at `index` of an array.
    fn item(&self, index: usize) -> NodeId {
        let prefixed = self.list("prefixItems").get(index).copied();
        prefixed.or(self.one("items")).unwrap_or(ANYTHING)
    }

    /// The subschemas that apply to the same value as this one.
    fn parts(&self) -> impl Iterator<Item = NodeId> {
        (self.one("$ref").into_iter()).chain(self.list("allOf").iter().copied())
    }
}

impl JsonSchema {
    /// A record is shown even if it is not valid by its schema.
    pub(crate) fn decode(body: &[u8]) -> Result<String, String> {
        let json: &RawValue = serde_json::from_slice(body).map_err(not_json)?;
        // A line break cannot be inside a string.
        Ok(json.get().replace(['\n', '\r'], " "))
    }
}
