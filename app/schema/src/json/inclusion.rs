//! Whether a reader's JSON Schema accepts every document that a writer's accepts.
//!
//! Each keyword of the reader must follow from the writer's. What cannot be shown that way counts as
//! incompatible, so a result of "compatible" can be relied on.

use serde_json::Value;

use super::types::{self, ARRAY, Bound, NUMBER, OBJECT, STRING, Types};
use super::validate::{CONTEXTUAL, Validation};
use super::{JsonSchema, Keyword, Node, NodeId};
use crate::work::{Assumptions, Checked, Work, at, mismatch};

/// Keywords that the writer must have unchanged, with the types to which they apply.
const UNCHANGED: [(&[&str], Types); 10] = [
    (&["not"], types::ALL),
    (&["if", "then", "else"], types::ALL),
    (&["pattern"], STRING),
    (&["format"], types::ALL),
    (&["contentEncoding"], STRING),
    (&["contentMediaType"], STRING),
    (&["contains", "minContains", "maxContains"], ARRAY),
    (&["propertyNames"], OBJECT),
    (&["dependentRequired"], OBJECT),
    (&["dependentSchemas"], OBJECT),
];

impl JsonSchema {
    pub(crate) fn can_read(&self, writer: &Self) -> Result<(), String> {
        Work::run(|work| {
            let inclusion = Inclusion {
                reader: &self.nodes,
                writer: &writer.nodes,
                included: Assumptions::default(),
                equal: Assumptions::default(),
                work,
            };
            inclusion.includes_all_of(self.root, &[writer.root])
        })
    }
}

/// A set of the writer's documents: those of `types` that satisfy the own keywords of all `nodes`.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Written {
    pub(super) nodes: Vec<NodeId>,
    pub(super) types: Types,
    /// The `anyOf` and `oneOf` of `nodes` of which no branch is among them yet.
    choices: Vec<(NodeId, &'static str)>,
}

pub(super) struct Inclusion<'a> {
    pub(super) reader: &'a [Node],
    pub(super) writer: &'a [Node],
    included: Assumptions<(NodeId, Written)>,
    equal: Assumptions<(NodeId, NodeId)>,
    pub(super) work: &'a Work,
}

impl Inclusion<'_> {
    /// Checks that `reader` accepts what satisfies all of the writer's subschemas `ids`.
    pub(super) fn includes_all_of(&self, reader: NodeId, ids: &[NodeId]) -> Checked {
        self.includes(reader, &self.all_of(ids)?)
    }

    pub(super) fn all_of(&self, ids: &[NodeId]) -> Checked<Written> {
        let all = Written {
            nodes: Vec::new(),
            types: types::ALL,
            choices: Vec::new(),
        };
        self.narrowed(all, ids.to_vec())
    }

    fn narrowed(&self, mut written: Written, mut ids: Vec<NodeId>) -> Checked<Written> {
        let mut seen = written.nodes.clone();
        while let Some(id) = ids.pop() {
            self.work.spend(1 + seen.len())?;
            let node = &self.writer[id];
            if seen.contains(&id) {
                continue;
            }
            seen.push(id);
            if let Some(target) = node.one("$ref").filter(|_| node.is_legacy) {
                ids.push(target);
                continue;
            }
            ids.extend(node.parts());
            written.nodes.push(id);
            written.types &= node.types();
            let choices = ["anyOf", "oneOf"].into_iter().filter(|key| node.has(key));
            written.choices.extend(choices.map(|key| (id, key)));
        }
        Ok(written)
    }

    pub(super) fn nodes_of(&self, written: &Written) -> impl Iterator<Item = &Node> {
        written.nodes.iter().map(|id| &self.writer[*id])
    }

    /// The values of `keyword` in the nodes of `written`.
    fn each(&self, written: &Written, keyword: &str) -> impl Iterator<Item = &Value> {
        let nodes = self.nodes_of(written);
        nodes.filter_map(|node| node.value(keyword))
    }

    /// Checks `value` against the reader's subschema `id`.
    pub(super) fn validate(&self, id: NodeId, value: &Value) -> Checked {
        let (nodes, work) = (self.reader, self.work);
        Validation { nodes, work }.check(id, value)
    }

    fn includes(&self, reader: NodeId, written: &Written) -> Checked {
        if written.types == 0 || self.reader[reader].keywords.is_empty() {
            return Ok(());
        }
        self.work.spend(written.nodes.len())?;
        let _level = self.work.enter()?;
        let proof = || self.prove(reader, written);
        self.included.prove((reader, written.clone()), proof)
    }

    fn prove(&self, id: NodeId, written: &Written) -> Checked {
        if written.nodes.iter().any(|node| self.are_equal(id, *node)) {
            return Ok(());
        }
        if let Some(values) = self.values_of(written)? {
            return values.iter().try_for_each(|value| self.validate(id, value));
        }
        let whole = self.keywords(&self.reader[id], written);
        let mut rest = written.clone();
        let Some((owner, keyword)) = rest.choices.pop().filter(|_| whole.is_err()) else {
            return whole;
        };
        for branch in self.writer[owner].list(keyword) {
            self.includes(id, &self.narrowed(rest.clone(), vec![*branch])?)?;
        }
        Ok(())
    }

    /// All documents of `written`, and maybe more, if an `enum` or a `const` lists them.
    pub(super) fn values_of(&self, written: &Written) -> Checked<Option<Vec<&Value>>> {
        let mut nodes = self.nodes_of(written);
        let listed = nodes.find_map(|node| node.value("const").or(node.value("enum")));
        let Some(Value::Array(values)) = listed else {
            return Ok(None);
        };
        self.work.spend(values.len())?;
        let is_allowed = |value: &&Value| types::of(value) & written.types != 0;
        Ok(Some(values.iter().filter(is_allowed).collect()))
    }

    fn keywords(&self, reader: &Node, written: &Written) -> Checked {
        let excess = written.types & !reader.types();
        if reader.types() == 0 {
            return mismatch("the reader allows no value, and the writer does");
        } else if excess != 0 {
            let name = types::name(excess);
            let why = format!("the writer allows the type {name}, and the reader does not");
            return mismatch(why);
        }
        let mut unprovable = CONTEXTUAL.iter().chain(&["enum", "const"]);
        if let Some(keyword) = unprovable.find(|keyword| reader.has(keyword)) {
            return changed(keyword);
        }
        for part in reader.parts() {
            self.includes(part, written)?;
        }
        self.bounds(reader, written)?;
        for (group, types) in UNCHANGED {
            let applies = types & written.types != 0 && reader.has(group[0]);
            if applies && !self.shares(reader, written, group) {
                return changed(group[0]);
            }
        }
        if written.types & ARRAY != 0 {
            self.arrays(reader, written)?;
        }
        if written.types & OBJECT != 0 {
            self.objects(reader, written)?;
        }
        self.choice(reader, "anyOf", written)?;
        self.choice(reader, "oneOf", written)
    }

    fn bounds(&self, reader: &Node, written: &Written) -> Checked {
        for (bound, limit) in reader.bounds(written.types) {
            let implies = |(other, value): (&Bound, &Value)| {
                let is_same = types::compare(value, limit).is_some_and(|order| order.is_eq());
                other.side == bound.side
                    && (bound.admits(value, limit) || other.is_exclusive && is_same)
            };
            let is_implied = |node: &Node| node.bounds(bound.types).any(implies);
            let is_trivial =
                bound.types != NUMBER && bound.side.is_gt() && bound.admits(&0.into(), limit);
            if !is_trivial && !self.nodes_of(written).any(is_implied) {
                let key = bound.keyword;
                let why = format!("the reader has \"{key}\": {limit}, which the writer can exceed");
                return mismatch(why);
            }
        }
        let numbers = written.types & NUMBER;
        let Some(factor) = reader.value("multipleOf").filter(|_| numbers != 0) else {
            return Ok(());
        };
        let one = (numbers == types::INTEGER).then(|| Value::from(1));
        let mut factors = self.each(written, "multipleOf").chain(&one);
        if factors.any(|written| types::is_multiple(written, factor)) {
            return Ok(());
        }
        changed("multipleOf")
    }

    fn arrays(&self, reader: &Node, written: &Written) -> Checked {
        let is_unique = |node: &Node| node.value("uniqueItems") == Some(&Value::Bool(true));
        if is_unique(reader) && !self.nodes_of(written).any(is_unique) {
            return changed("uniqueItems");
        }
        let nodes = self.nodes_of(written).chain([reader]);
        let prefixes = nodes.map(|node| node.list("prefixItems").len());
        let counts = self.each(written, "maxItems").filter_map(Value::as_u64);
        let count_max = counts.min().map_or(usize::MAX, |count| count as usize);
        // The index after all prefixes stands for the other items.
        for index in (0..=prefixes.max().unwrap_or(0)).take(count_max) {
            let items = Vec::from_iter(self.nodes_of(written).map(|node| node.item(index)));
            at(&"items", self.includes_all_of(reader.item(index), &items))?;
        }
        Ok(())
    }

    /// Checks the reader's `anyOf` or `oneOf`. Each of the writer's types may fit another branch.
    fn choice(&self, reader: &Node, keyword: &str, written: &Written) -> Checked {
        let branches = reader.list(keyword);
        if branches.is_empty() || self.shares(reader, written, &[keyword]) {
            return Ok(());
        }
        let each_type = (0..types::NAMES.len()).map(|bit| written.types & 1 << bit);
        for types in each_type.filter(|types| *types != 0) {
            let mut case = written.clone();
            case.types = types;
            let mut failure = None;
            let fitting = branches.iter().position(|branch| {
                let result = self.includes(*branch, &case);
                let fits = result.is_ok();
                if !fits && self.reader[*branch].types() & types != 0 {
                    failure = Some(result);
                }
                fits
            });
            let name = types::name(types);
            let Some(fitting) = fitting else {
                let why = format!(
                    "no branch of the reader's \"{keyword}\" accepts the writer's type {name}"
                );
                return failure.unwrap_or_else(|| mismatch(why));
            };
            for (index, other) in branches.iter().enumerate().filter(|_| keyword == "oneOf") {
                if index != fitting && !self.excludes(*other, &case)? {
                    return mismatch(format!(
                        "a value of the type {name} may fit two branches of the reader's \"oneOf\""
                    ));
                }
            }
        }
        Ok(())
    }

    /// Whether one of the writer's nodes has the same values of `keys` as `reader`.
    fn shares(&self, reader: &Node, written: &Written, keys: &[&str]) -> bool {
        let is_same = |writer| keys.iter().all(|key| self.have_equal(reader, writer, key));
        self.nodes_of(written).any(is_same)
    }

    /// Whether the subschemas differ only in annotations.
    fn are_equal(&self, reader: NodeId, writer: NodeId) -> bool {
        let Ok(_level) = self.work.enter() else {
            return false;
        };
        let (a, b) = (&self.reader[reader], &self.writer[writer]);
        let proof = || {
            let has_siblings = a.keywords.len() > 1 && a.has("$ref");
            let are_equal = a.keywords.len() == b.keywords.len()
                && (a.is_legacy == b.is_legacy || !has_siblings)
                && a.keywords.keys().all(|key| self.have_equal(a, b, key));
            if are_equal { Ok(()) } else { mismatch("") }
        };
        self.equal.prove((reader, writer), proof).is_ok()
    }

    fn have_equal(&self, reader: &Node, writer: &Node, keyword: &str) -> bool {
        match (reader.keywords.get(keyword), writer.keywords.get(keyword)) {
            (None, None) => true,
            (Some(Keyword::Value(a)), Some(Keyword::Value(b))) => {
                self.work.spend(reader.values(keyword).len() / 16).is_ok() && a == b
            }
            (Some(Keyword::One(a)), Some(Keyword::One(b))) => self.are_equal(*a, *b),
            (Some(Keyword::List(a)), Some(Keyword::List(b))) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| self.are_equal(*a, *b))
            }
            (Some(Keyword::Named(a)), Some(Keyword::Named(b))) => {
                let mut pairs = a.iter().zip(b);
                a.len() == b.len() && pairs.all(|(a, b)| a.0 == b.0 && self.are_equal(*a.1, *b.1))
            }
            _ => false,
        }
    }
}

fn changed(keyword: &str) -> Checked {
    let why = format!("the reader has \"{keyword}\", and the writer lacks it or has another");
    mismatch(why)
}
