//! Whether a reader's JSON Schema accepts every document that a writer's accepts.
//!
//! Each keyword of the reader must follow from the writer's. What cannot be shown that way counts as
//! incompatible, so a result of "compatible" can be relied on.

use serde_json::Value;

use super::types::{self, ARRAY, BOUNDS, Bound, NUMBER, OBJECT, STRING, Types};
use super::validate::{CONTEXTUAL, Validation};
use super::{JsonSchema, Keyword, Node, NodeId};
use crate::work::{Assumptions, Checked, Work, at, brief, mismatch};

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
            inclusion.includes_all_of(self.root, [writer.root])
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

impl<'a> Inclusion<'a> {
    /// Checks that `reader` accepts what satisfies all of the writer's subschemas `ids`.
    pub(super) fn includes_all_of(
        &self,
        reader: NodeId,
        ids: impl IntoIterator<Item = NodeId>,
    ) -> Checked {
        let written = self.all_of(ids)?;
        self.includes(reader, &written)
    }

    pub(super) fn all_of(&self, ids: impl IntoIterator<Item = NodeId>) -> Checked<Written> {
        let all = Written {
            nodes: Vec::new(),
            types: types::ALL,
            choices: Vec::new(),
        };
        self.narrowed(all, Vec::from_iter(ids))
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
            let choices = ["anyOf", "oneOf"]
                .into_iter()
                .filter(|key| !node.list(key).is_empty());
            written.choices.extend(choices.map(|key| (id, key)));
        }
        Ok(written)
    }

    pub(super) fn nodes_of<'w>(
        &self,
        written: &'w Written,
    ) -> impl Iterator<Item = &'a Node> + use<'a, 'w> {
        let nodes = self.writer;
        written.nodes.iter().map(move |id| &nodes[*id])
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
        if written
            .nodes
            .iter()
            .any(|writer| self.are_equal(id, *writer))
        {
            return Ok(());
        }
        if let Some(values) = self.values_of(written)? {
            let (nodes, work) = (self.reader, self.work);
            let validation = Validation { nodes, work };
            return values
                .iter()
                .try_for_each(|value| validation.check(id, value));
        }
        let whole = self.keywords(&self.reader[id], written);
        let mut rest = written.clone();
        let Some((owner, keyword)) = rest.choices.pop().filter(|_| whole.is_err()) else {
            return whole;
        };
        self.writer[owner]
            .list(keyword)
            .iter()
            .try_for_each(|branch| {
                let case = self.narrowed(rest.clone(), vec![*branch])?;
                self.includes(id, &case)
            })
    }

    /// All documents of `written`, and maybe more, if an `enum` or a `const` lists them.
    pub(super) fn values_of(&self, written: &Written) -> Checked<Option<Vec<&'a Value>>> {
        let listed = |node: &'a Node| node.value("const").or(node.value("enum"))?.as_array();
        let Some(values) = self.nodes_of(written).find_map(listed) else {
            return Ok(None);
        };
        self.work.spend(values.len())?;
        let is_allowed = |value: &&Value| types::of(value) & written.types != 0;
        Ok(Some(values.iter().filter(is_allowed).collect()))
    }

    fn keywords(&self, reader: &'a Node, written: &Written) -> Checked {
        let excess = written.types & !reader.types();
        if reader.types() == 0 {
            return mismatch("the reader allows no value, and the writer does");
        } else if excess != 0 {
            return mismatch(format!(
                "the writer allows the type {}, and the reader does not",
                types::name(excess)
            ));
        }
        let mut unprovable = CONTEXTUAL.iter().chain(&["enum", "const"]);
        if let Some(keyword) = unprovable.find(|keyword| reader.keywords.contains_key(*keyword)) {
            return changed(keyword);
        }
        reader
            .parts()
            .try_for_each(|part| self.includes(part, written))?;
        self.bounds(reader, written)?;
        for (group, types) in UNCHANGED {
            if types & written.types != 0
                && reader.keywords.contains_key(group[0])
                && !self.shares(reader, written, group)
            {
                return changed(group[0]);
            }
        }
        if written.types & ARRAY != 0 {
            self.arrays(reader, written)?;
        }
        if written.types & OBJECT != 0 {
            self.objects(reader, written)?;
        }
        ["anyOf", "oneOf"]
            .iter()
            .try_for_each(|keyword| self.choice(reader, keyword, written))
    }

    fn bounds(&self, reader: &Node, written: &Written) -> Checked {
        for bound in BOUNDS
            .iter()
            .filter(|bound| bound.types & written.types != 0)
        {
            let Some(limit) = reader.value(bound.keyword) else {
                continue;
            };
            let implies = |(other, value): (&Bound, &Value)| {
                (other.types, other.side) == (bound.types, bound.side)
                    && (bound.admits(value, limit)
                        || other.is_exclusive
                            && types::compare(value, limit).is_some_and(|order| order.is_eq()))
            };
            let of_node = |node: &'a Node| {
                BOUNDS
                    .iter()
                    .filter_map(|other| Some((other, node.value(other.keyword)?)))
            };
            let is_trivial =
                bound.types != NUMBER && bound.side.is_gt() && bound.admits(&0.into(), limit);
            if !is_trivial && !self.nodes_of(written).flat_map(of_node).any(implies) {
                let keyword = bound.keyword;
                return mismatch(format!(
                    "the reader has \"{keyword}\": {limit}, which the writer can exceed"
                ));
            }
        }
        let Some(factor) = reader
            .value("multipleOf")
            .filter(|_| written.types & NUMBER != 0)
        else {
            return Ok(());
        };
        let one = Value::from(1);
        let whole = (written.types & NUMBER == types::INTEGER).then_some(&one);
        let mut factors = self
            .nodes_of(written)
            .filter_map(|node| node.value("multipleOf"))
            .chain(whole);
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
        let prefixes = self
            .nodes_of(written)
            .chain([reader])
            .map(|node| node.list("prefixItems").len());
        let counts = self
            .nodes_of(written)
            .filter_map(|node| node.value("maxItems")?.as_u64());
        let count_max = counts.min().map_or(usize::MAX, |count| count as usize);
        // The index after all prefixes stands for the other items.
        for index in (0..=prefixes.max().unwrap_or(0)).take(count_max) {
            let items = Vec::from_iter(self.nodes_of(written).map(|node| node.item(index)));
            at(&"items", self.includes_all_of(reader.item(index), items))?;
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
            let case = Written {
                types,
                ..written.clone()
            };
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

    /// Whether one of the writer's nodes has the same `keywords` as `reader`.
    fn shares(&self, reader: &Node, written: &Written, keywords: &[&str]) -> bool {
        (self.nodes_of(written)).any(|writer| {
            keywords
                .iter()
                .all(|key| self.have_equal(reader, writer, key))
        })
    }

    /// Whether the subschemas differ only in annotations.
    fn are_equal(&self, reader: NodeId, writer: NodeId) -> bool {
        let Ok(_level) = self.work.enter() else {
            return false;
        };
        let (a, b) = (&self.reader[reader], &self.writer[writer]);
        let proof = || {
            let has_siblings = a.keywords.len() > 1 && a.keywords.contains_key("$ref");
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
                a.len() == b.len()
                    && a.iter()
                        .zip(b)
                        .all(|(a, b)| a.0 == b.0 && self.are_equal(*a.1, *b.1))
            }
            _ => false,
        }
    }
}

fn changed(keyword: &str) -> Checked {
    mismatch(format!(
        "the reader has \"{}\", and the writer lacks it or has another",
        brief(&keyword)
    ))
}
