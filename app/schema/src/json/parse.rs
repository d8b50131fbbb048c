//! Builds the graph of a JSON Schema, and checks the values of its keywords.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use super::types::{self, BOUNDS};
use super::{ANYTHING, JsonSchema, Keyword, NOTHING, Node, NodeId};
use crate::definition::Dependencies;
use crate::schema::not_json;
use crate::work::brief;

/// The keywords without subschemas, apart from the bounds, with the test of a valid value.
const PLAIN: [(&str, fn(&Value) -> bool); 9] = [
    ("type", |value| types::parse(value).is_some()),
    ("enum", Value::is_array),
    ("const", |_| true),
    ("required", is_names),
    ("uniqueItems", Value::is_boolean),
    ("multipleOf", |value| value.as_f64() > Some(0.0)),
    ("dependentRequired dependencies", Value::is_object),
    (WITH_TEXT, Value::is_string),
    ("minContains maxContains", Value::is_number),
];
const WITH_TEXT: &str = "$dynamicRef $recursiveRef contentEncoding contentMediaType format pattern";

/// The keywords with one subschema, with a list of them, and with one for each name.
const WITH_ONE: &str = "additionalProperties contains else if not propertyNames then \
    unevaluatedItems unevaluatedProperties";
const WITH_LIST: &str = "allOf anyOf oneOf prefixItems";
const WITH_NAMED: &str = "dependentSchemas patternProperties properties dependencies";

impl JsonSchema {
    /// Returns the schema and its canonical text.
    pub(crate) fn parse(text: &str, others: &Dependencies) -> Result<(Self, String), String> {
        let texts = others.all.iter().map(|other| &*other.text).chain([text]);
        let documents = texts.map(|text| serde_json::from_str(text).map_err(not_json));
        let documents = documents.collect::<Result<Vec<Value>, _>>()?;
        let (root, _) = documents.split_last().expect("it has the root");
        let mut parser = Parser::default();
        parser.nodes.resize_with(2, Node::default);
        parser.nodes[NOTHING].keywords = [("type", Keyword::Value(0.into()))].into();
        for document in &documents {
            parser.index(document, Resource::of(document));
        }
        for (name, index) in &others.names {
            let resource = Resource::of(&documents[*index]);
            parser.resources.insert(name, resource);
        }
        let id = parser.node(root, Resource::of(root))?;
        while let Some((id, object, resource)) = parser.pending.pop() {
            parser.nodes[id].keywords = parser.keywords(object, resource)?;
            parser.nodes[id].is_legacy = resource.is_legacy;
        }
        let nodes = parser.nodes;
        Ok((Self { nodes, root: id }, root.to_string()))
    }
}

/// A document, or a subschema with an `$id`, against which `#` resolves.
#[derive(Clone, Copy)]
struct Resource<'a> {
    root: &'a Value,
    is_legacy: bool,
}

impl<'a> Resource<'a> {
    fn of(root: &'a Value) -> Self {
        let draft = root["$schema"].as_str().unwrap_or_default();
        let is_legacy = !draft.contains("2019-09") && !draft.contains("2020-12");
        Self { root, is_legacy }
    }

    /// The resource of its subschema `schema`.
    fn enter(mut self, schema: &'a Value) -> Self {
        if !self.is_legacy && id_of(schema).is_some_and(|id| !id.starts_with('#')) {
            self.root = schema;
        }
        self
    }
}

fn id_of(schema: &Value) -> Option<&str> {
    schema["$id"].as_str().or(schema["id"].as_str())
}

type Object = Map<String, Value>;
type Keywords = BTreeMap<&'static str, Keyword>;

#[derive(Default)]
struct Parser<'a> {
    nodes: Vec<Node>,
    /// By the address of the subschema's JSON.
    ids: BTreeMap<*const Value, NodeId>,
    /// The nodes that have no keywords yet. A chain of `$ref` can be of any length.
    pending: Vec<(NodeId, &'a Object, Resource<'a>)>,
    anchors: BTreeMap<(*const Value, &'a str), &'a Value>,
    /// By `$id`, or by the name of a reference.
    resources: BTreeMap<&'a str, Resource<'a>>,
}

impl<'a> Parser<'a> {
    /// Finds the ids and anchors in `json`.
    fn index(&mut self, json: &'a Value, resource: Resource<'a>) {
        let resource = resource.enter(json);
        let id = id_of(json);
        if let Some(anchor) = json["$anchor"].as_str().or_else(|| id?.strip_prefix('#')) {
            self.anchors.insert((resource.root, anchor), json);
        } else if let Some(id) = id {
            let mut own = resource;
            own.root = json;
            self.resources.insert(id.trim_end_matches('#'), own);
        }
        let items = json.as_array().into_iter().flatten();
        for child in items.chain(json.as_object().into_iter().flat_map(Map::values)) {
            self.index(child, resource);
        }
    }

    fn node(&mut self, schema: &'a Value, resource: Resource<'a>) -> Result<NodeId, String> {
        let object = match schema {
            Value::Bool(true) => return Ok(ANYTHING),
            Value::Bool(false) => return Ok(NOTHING),
            Value::Object(object) => object,
            other => return Err(format!("{} is not a schema", brief(other))),
        };
        Ok(*self.ids.entry(schema).or_insert_with(|| {
            let id = self.nodes.len();
            self.nodes.push(Node::default());
            self.pending.push((id, object, resource.enter(schema)));
            id
        }))
    }

    fn list(&mut self, schemas: &'a [Value], resource: Resource<'a>) -> Result<Keyword, String> {
        let ids = schemas.iter().map(|schema| self.node(schema, resource));
        ids.collect::<Result<_, _>>().map(Keyword::List)
    }

    fn keywords(&mut self, object: &'a Object, resource: Resource<'a>) -> Result<Keywords, String> {
        let mut keywords = plain_keywords(object)?;
        for (key, value) in members(object, WITH_ONE) {
            keywords.insert(key, Keyword::One(self.node(value, resource)?));
        }
        for (key, value) in members(object, WITH_LIST) {
            let schemas = value.as_array().ok_or_else(|| invalid(key, value))?;
            if schemas.is_empty() && key.ends_with("Of") {
                return Err(invalid(key, value));
            }
            keywords.insert(key, self.list(schemas, resource)?);
        }
        for (key, value) in members(object, WITH_NAMED) {
            // Up to draft 7, `dependencies` has both the subschemas and the lists of required names.
            let is_mixed = key == "dependencies";
            let mut named = BTreeMap::new();
            for (name, schema) in value.as_object().ok_or_else(|| invalid(key, value))? {
                if !is_mixed || !schema.is_array() {
                    named.insert(name.clone(), self.node(schema, resource)?);
                }
            }
            let key = if is_mixed { "dependentSchemas" } else { key };
            keywords.insert(key, Keyword::Named(named));
        }
        let mut rest = object.get("items");
        if let Some(Value::Array(prefix)) = rest {
            keywords.insert("prefixItems", self.list(prefix, resource)?);
            rest = object.get("additionalItems");
        }
        if let Some(rest) = rest {
            keywords.insert("items", Keyword::One(self.node(rest, resource)?));
        }
        if let Some(url) = object.get("$ref") {
            let target = url.as_str().and_then(|url| self.resolve(url, resource));
            let why = "is neither in the schema nor one of its references";
            let (target, resource) =
                target.ok_or_else(|| format!("the $ref {} {why}", brief(url)))?;
            keywords.insert("$ref", Keyword::One(self.node(target, resource)?));
        }
        Ok(keywords)
    }

    fn resolve(&self, url: &str, current: Resource<'a>) -> Option<(&'a Value, Resource<'a>)> {
        let (address, fragment) = url.split_once('#').unwrap_or((url, ""));
        let relative = address.trim_start_matches("./");
        let base = id_of(current.root).and_then(|id| id.rsplit_once('/'));
        let beside = base.map(|(directory, _)| format!("{directory}/{relative}"));
        let resource = match address {
            "" => current,
            _ => *[Some(address), Some(relative), beside.as_deref()]
                .into_iter()
                .find_map(|name| self.resources.get(name?))?,
        };
        let fragment = percent_decode_str(fragment).decode_utf8().ok()?;
        let anchored = || self.anchors.get(&(resource.root, &*fragment)).copied();
        let target = resource.root.pointer(&fragment).or_else(anchored)?;
        Some((target, resource))
    }
}

/// The keywords that have no subschemas.
fn plain_keywords(object: &Object) -> Result<Keywords, String> {
    let mut keywords = Keywords::new();
    for (keys, is_valid) in PLAIN {
        for (key, value) in members(object, keys) {
            if !is_valid(value) {
                return Err(invalid(key, value));
            }
            let (key, value) = normalized(key, value.clone());
            keywords.insert(key, Keyword::Value(value));
        }
    }
    for bound in &BOUNDS {
        match object.get(bound.keyword) {
            None => {}
            Some(Value::Bool(_)) if bound.is_exclusive => {}
            Some(limit @ Value::Number(_)) => {
                keywords.insert(bound.keyword, Keyword::Value(limit.clone()));
            }
            Some(other) => return Err(invalid(bound.keyword, other)),
        }
    }
    // In draft 4, a flag makes a bound exclusive.
    for (key, flag) in [
        ("minimum", "exclusiveMinimum"),
        ("maximum", "exclusiveMaximum"),
    ] {
        if object.get(flag) == Some(&Value::Bool(true))
            && let Some(limit) = keywords.remove(key)
        {
            keywords.insert(flag, limit);
        }
    }
    Ok(keywords)
}

/// A valid keyword of [`PLAIN`] as a [`Node`] has it.
fn normalized(key: &'static str, value: Value) -> (&'static str, Value) {
    match (key, value) {
        ("type", names) => (key, types::parse(&names).into()),
        ("const", value) => (key, Value::Array(vec![value])),
        ("dependentRequired" | "dependencies", Value::Object(mut lists)) => {
            lists.retain(|_, list| is_names(list));
            ("dependentRequired", lists.into())
        }
        other => other,
    }
}

/// Those of `keys`, which are separated by spaces, that `object` has, with their values.
fn members<'a>(object: &'a Object, keys: &'static str) -> Vec<(&'static str, &'a Value)> {
    let member = |key| Some((key, object.get(key)?));
    keys.split(' ').filter_map(member).collect()
}

fn is_names(value: &Value) -> bool {
    (value.as_array()).is_some_and(|names| names.iter().all(Value::is_string))
}

fn invalid(key: &str, value: &Value) -> String {
    format!("{} is not a valid value of \"{key}\"", brief(value))
}
