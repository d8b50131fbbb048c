//! Builds the graph of a JSON Schema, and checks the values of its keywords.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use super::types::{self, BOUNDS};
use super::{ANYTHING, JsonSchema, Keyword, NOTHING, Node, NodeId};
use crate::definition::Dependencies;
use crate::schema::not_json;
use crate::work::brief;

const WITH_ONE: [&str; 9] = [
    "additionalProperties",
    "contains",
    "else",
    "if",
    "not",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];
const WITH_LIST: [&str; 4] = ["allOf", "anyOf", "oneOf", "prefixItems"];
const WITH_NAMED: [&str; 3] = ["dependentSchemas", "patternProperties", "properties"];
const WITH_TEXT: [&str; 6] = [
    "$dynamicRef",
    "$recursiveRef",
    "contentEncoding",
    "contentMediaType",
    "format",
    "pattern",
];

impl JsonSchema {
    /// Returns the schema and its canonical text.
    pub(crate) fn parse(text: &str, others: &Dependencies) -> Result<(Self, String), String> {
        let texts = others.all.iter().map(|other| &*other.text).chain([text]);
        let documents = texts.map(|text| serde_json::from_str(text).map_err(not_json));
        let documents = documents.collect::<Result<Vec<Value>, _>>()?;
        let (root, _) = documents.split_last().expect("it has the root");
        let nothing = BTreeMap::from([("type", Keyword::Value(0.into()))]);
        let mut parser = Parser {
            nodes: vec![Node::default(), Node::default()],
            ids: BTreeMap::new(),
            pending: Vec::new(),
            anchors: BTreeMap::new(),
            resources: BTreeMap::new(),
        };
        parser.nodes[NOTHING].keywords = nothing;
        for document in &documents {
            parser.index(document, Resource::of(document));
        }
        for (name, index) in &others.names {
            parser
                .resources
                .insert(name, Resource::of(&documents[*index]));
        }
        let id = parser.node(root, Resource::of(root))?;
        while let Some((id, object, resource)) = parser.pending.pop() {
            let keywords = parser.keywords(object, resource)?;
            let is_legacy = resource.is_legacy;
            parser.nodes[id] = Node {
                keywords,
                is_legacy,
            };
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
    fn enter(self, schema: &'a Value) -> Self {
        let has_id = id_of(schema).is_some_and(|id| !id.starts_with('#'));
        let root = if has_id && !self.is_legacy {
            schema
        } else {
            self.root
        };
        Self { root, ..self }
    }
}

fn id_of(schema: &Value) -> Option<&str> {
    schema["$id"].as_str().or(schema["id"].as_str())
}

type Object = Map<String, Value>;
type Keywords = BTreeMap<&'static str, Keyword>;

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
        let anchor = json["$anchor"]
            .as_str()
            .or_else(|| id_of(json)?.strip_prefix('#'));
        if let Some(anchor) = anchor {
            self.anchors.insert((resource.root, anchor), json);
        } else if let Some(id) = id_of(json) {
            let own = Resource {
                root: json,
                ..resource
            };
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
            self.nodes.push(Node::default());
            self.pending
                .push((self.nodes.len() - 1, object, resource.enter(schema)));
            self.nodes.len() - 1
        }))
    }

    fn list(
        &mut self,
        key: &str,
        value: &'a Value,
        resource: Resource<'a>,
    ) -> Result<Keyword, String> {
        let schemas = value
            .as_array()
            .filter(|list| !list.is_empty() || !key.ends_with("Of"));
        let ids = schemas.ok_or_else(|| invalid(key, value))?.iter();
        let ids = ids.map(|schema| self.node(schema, resource));
        ids.collect::<Result<_, _>>().map(Keyword::List)
    }

    fn keywords(&mut self, object: &'a Object, resource: Resource<'a>) -> Result<Keywords, String> {
        let mut keywords = plain_keywords(object)?;
        let present = |key: &&'static str| Some((*key, object.get(*key)?));
        for (key, value) in WITH_ONE.iter().filter_map(present) {
            keywords.insert(key, Keyword::One(self.node(value, resource)?));
        }
        for (key, value) in WITH_LIST.iter().filter_map(present) {
            keywords.insert(key, self.list(key, value, resource)?);
        }
        // Up to draft 7, `dependencies` has both the subschemas and the lists of required names.
        for (key, value) in WITH_NAMED
            .iter()
            .chain(&["dependencies"])
            .filter_map(present)
        {
            let mut named = BTreeMap::new();
            for (name, schema) in value.as_object().ok_or_else(|| invalid(key, value))? {
                if key != "dependencies" || !schema.is_array() {
                    named.insert(name.clone(), self.node(schema, resource)?);
                }
            }
            let key = if key == "dependencies" {
                "dependentSchemas"
            } else {
                key
            };
            keywords.insert(key, Keyword::Named(named));
        }
        let mut rest = object.get("items");
        if let Some(prefix @ Value::Array(_)) = rest {
            keywords.insert("prefixItems", self.list("items", prefix, resource)?);
            rest = object.get("additionalItems");
        }
        if let Some(rest) = rest {
            keywords.insert("items", Keyword::One(self.node(rest, resource)?));
        }
        if let Some(url) = object.get("$ref") {
            let target = url.as_str().and_then(|url| self.resolve(url, resource));
            let (target, resource) = target.ok_or_else(|| {
                format!(
                    "the $ref {} is neither in the schema nor one of its references",
                    brief(url)
                )
            })?;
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
        Some((
            resource.root.pointer(&fragment).or_else(anchored)?,
            resource,
        ))
    }
}

/// The keywords that have no subschemas.
fn plain_keywords(object: &Object) -> Result<Keywords, String> {
    let mut keywords = Keywords::new();
    let mut take = |key: &'static str, convert: &dyn Fn(&Value) -> Option<Value>| {
        let Some(value) = object.get(key) else {
            return Ok::<(), String>(());
        };
        keywords.insert(
            key,
            Keyword::Value(convert(value).ok_or_else(|| invalid(key, value))?),
        );
        Ok(())
    };
    let only = |holds: fn(&Value) -> bool| move |value: &Value| holds(value).then(|| value.clone());
    take("type", &|value| types::parse(value).map(Value::from))?;
    take("enum", &only(Value::is_array))?;
    take("const", &|value| Some(Value::Array(vec![value.clone()])))?;
    take("required", &only(is_names))?;
    take("uniqueItems", &only(Value::is_boolean))?;
    take("multipleOf", &only(|value| value.as_f64() > Some(0.0)))?;
    for key in ["dependentRequired", "dependencies"] {
        take(key, &|value| {
            let lists = value.as_object()?.iter().filter(|(_, list)| is_names(list));
            Some(Value::Object(
                lists
                    .map(|(name, list)| (name.clone(), list.clone()))
                    .collect(),
            ))
        })?;
    }
    WITH_TEXT
        .iter()
        .try_for_each(|key| take(key, &only(Value::is_string)))?;
    for key in ["minContains", "maxContains"] {
        take(key, &only(Value::is_number))?;
    }
    for bound in &BOUNDS {
        if !bound.is_exclusive || !object.get(bound.keyword).is_some_and(Value::is_boolean) {
            take(bound.keyword, &only(Value::is_number))?;
        }
    }
    // In draft 4, a flag makes a bound exclusive.
    let flagged = [
        ("minimum", "exclusiveMinimum"),
        ("maximum", "exclusiveMaximum"),
    ]
    .into_iter();
    let flagged = flagged.filter(|(_, flag)| object.get(*flag) == Some(&Value::Bool(true)));
    for (old, new) in flagged.chain([("dependencies", "dependentRequired")]) {
        let moved = keywords.remove(old);
        keywords.extend(moved.map(|value| (new, value)));
    }
    Ok(keywords)
}

fn is_names(value: &Value) -> bool {
    (value.as_array()).is_some_and(|names| names.iter().all(Value::is_string))
}

fn invalid(key: &str, value: &Value) -> String {
    format!("{} is not a valid value of \"{key}\"", brief(value))
}
