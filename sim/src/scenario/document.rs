//! A scenario file as a list of tables, which can be edited, printed and parsed into a plan.

use std::fmt;

use super::Scenario;
use crate::keys::{Table, Value};
use crate::plan::Plan;

/// The keys and tables of a scenario file that make up its plan: all but the title, the schedules
/// and the expected events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    pub(super) tables: Vec<Table>,
}

/// The position of a key in a [`Document`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key<'a> {
    table: usize,
    /// The key's name.
    pub name: &'a str,
}

impl Document {
    /// Parses the document into the plan for the schedule `seed`.
    ///
    /// # Errors
    /// See [`Scenario::parse`].
    pub fn plan(&self, seed: u64) -> Result<Plan, String> {
        Ok(Scenario::parse(&format!("title = \"\"\n{self}"))?.plan(seed))
    }

    /// The text of a scenario file whose first schedule is that of `plan`.
    pub fn to_file(&self, title: &str, plan: &Plan) -> String {
        let title = toml::Value::from(title);
        let reseeds = String::from_iter(plan.reseeds.iter().map(|reseed| reseed.to_toml()));
        format!(
            "title = {title}\nfirst_schedule = {}\n{self}{reseeds}",
            plan.seed
        )
    }

    /// Removes every key whose removal does not change the plan.
    #[must_use]
    pub fn without_defaults(mut self) -> Self {
        let expanded = |document: &Self| document.plan(0).map(|plan| Self::of(&plan));
        let full = expanded(&self);
        for (key, _) in self.clone().entries() {
            let mut shorter = self.clone();
            shorter.remove(key);
            if expanded(&shorter) == full {
                self = shorter;
            }
        }
        self
    }

    /// All keys with their values, in file order.
    pub fn entries(&self) -> impl Iterator<Item = (Key<'_>, &Value)> {
        self.tables.iter().enumerate().flat_map(|(table, one)| {
            let entries = one.entries.iter();
            entries.map(move |(name, value)| (Key { table, name }, value))
        })
    }

    /// Removes `key`, so that its default applies.
    pub fn remove(&mut self, key: Key<'_>) {
        let entries = &mut self.tables[key.table].entries;
        entries.retain(|(name, _)| name != key.name);
    }

    /// Replaces the value of `key`.
    pub fn set(&mut self, key: Key<'_>, value: Value) {
        let mut entries = self.tables[key.table].entries.iter_mut();
        let entry = entries.find(|(name, _)| name == key.name);
        entry.expect("the key is in the document").1 = value;
    }

    /// The positions of the `[[client]]` tables, of the steps of a link, and of the other clusters' faults.
    pub fn clients(&self) -> Vec<usize> {
        let headers = ["[[client]]", "[[link_at]]", "[[other.at]]", "[[third.at]]"];
        let is_client = |nth: &usize| headers.contains(&self.tables[*nth].header);
        (0..self.tables.len()).filter(is_client).collect()
    }

    /// Removes the table at position `nth`. The other tables keep their positions.
    pub fn remove_table(&mut self, nth: usize) {
        self.tables[nth] = Table::new("");
    }
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Table { header, entries } in &self.tables {
            // An empty `[[topic]]` still adds a topic.
            if header.starts_with("[[") || !header.is_empty() && !entries.is_empty() {
                writeln!(f, "\n{header}")?;
            }
            for (name, value) in entries {
                match value {
                    // The dots in the name of a setting do not nest tables.
                    Value::Toml(text) if header.ends_with("settings]") => {
                        writeln!(f, "{name:?} = {text}")?
                    }
                    Value::Toml(text) => writeln!(f, "{name} = {text}")?,
                    // `Debug` is exact, but scenario files have no units below a millisecond.
                    Value::Time(time) if time.as_millis() > 0 => {
                        writeln!(f, "{name} = \"{time:?}\"")?;
                    }
                    Value::Time(time) => {
                        writeln!(f, "{name} = \"{}ms\"", time.as_nanos() as f64 / 1e6)?;
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{CLUSTER_SEEDS, LINK_SEEDS, SITE_SEEDS};

    fn seeds(count: u64) -> impl Iterator<Item = u64> {
        (1..=count)
            .chain(CLUSTER_SEEDS..CLUSTER_SEEDS + count)
            .chain(LINK_SEEDS..LINK_SEEDS + count / 3)
            .chain(SITE_SEEDS..SITE_SEEDS + count / 3)
    }

    fn assert_describes(document: &Document, plan: &Plan) {
        let seed = plan.seed;
        let parsed = document.plan(seed);
        let parsed = parsed.unwrap_or_else(|why| panic!("seed {seed}: {why}\n{document}"));
        assert_eq!(format!("{parsed:?}"), format!("{plan:?}"), "seed {seed}");
    }

    #[test]
    fn every_drawn_plan_is_expressible_as_a_scenario() {
        for plan in seeds(1_000).map(Plan::draw) {
            assert_describes(&Document::of(&plan), &plan);
        }
    }

    #[test]
    fn removing_the_defaults_keeps_the_plan() {
        for plan in seeds(3).map(Plan::draw) {
            assert_describes(&Document::of(&plan).without_defaults(), &plan);
        }
    }

    #[test]
    fn a_document_without_defaults_has_only_the_keys_that_matter() {
        let text = "safety = \"3.5s\"\n\n[cluster]\nlag = \"0.25ms\"\n\n\
                    [[client]]\nkind = \"producer\"\n\n\
                    [[at]]\nt = \"1s\"\ndo = \"kill\"\nnode = \"leader(t0-0)\"\n";
        let scenario = Scenario::parse(&format!("title = \"a\"\n{text}")).expect("it is valid");
        let document = Document::of(&scenario.plan(1)).without_defaults();
        assert_eq!(document.to_string(), text);
    }
}
