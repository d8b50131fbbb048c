//! Which coverage marks of the engine a search has reached. Their names are read from the source code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fmt, io};

use highwater_timeline::text::joined;
use serde::Serialize;

use super::corpus::Coverage;

/// A longer list would push the findings off the screen.
const LISTED_MAX: usize = 30;

/// All marks of the engine.
#[derive(Default, Serialize)]
pub struct MarkReport {
    reached: BTreeSet<String>,
    not_reached: BTreeSet<String>,
    /// The marks that no run can reach, each with the reason.
    unreachable: BTreeMap<String, String>,
    /// Reached, although listed as unreachable or not found in the source code.
    unexpected: BTreeSet<String>,
}

impl MarkReport {
    /// Reads the marks from the tree that was built, or else from the working directory.
    ///
    /// # Errors
    /// The source code cannot be read, or lacks a mark that is listed as unreachable.
    pub fn new() -> Result<Self, String> {
        let mut not_reached =
            in_directory(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../engine"))
                .or_else(|_| in_directory(Path::new("engine")))
                .map_err(|error| format!("cannot read the marks in engine/: {error}"))?;
        let unreachable: BTreeMap<String, String> =
            toml::from_str(include_str!("../../unreachable-marks.toml")).expect("a test parses it");
        if let Some(mark) = unreachable.keys().find(|it| !not_reached.remove(*it)) {
            return Err(format!(
                "sim/unreachable-marks.toml: the engine has no mark {mark}"
            ));
        }
        Ok(Self {
            not_reached,
            unreachable,
            ..Self::default()
        })
    }

    pub fn add(&mut self, run: &Coverage) {
        self.reached
            .extend(run.events.iter().filter_map(|it| self.not_reached.take(it)));
        let listed = run
            .events
            .iter()
            .filter(|it| self.unreachable.contains_key(*it));
        let traced = run.traced.iter().map(|(_, mark)| mark);
        let unknown =
            traced.filter(|it| !self.reached.contains(*it) && !self.not_reached.contains(*it));
        self.unexpected.extend(listed.chain(unknown).cloned());
    }

    pub fn is_consistent(&self) -> bool {
        self.unexpected.is_empty()
    }
}

impl fmt::Display for MarkReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "marks: {} reached, {} not reached, {} listed in sim/unreachable-marks.toml",
            self.reached.len(),
            self.not_reached.len(),
            self.unreachable.len()
        )?;
        let lists = [
            (
                "reached, but listed as unreachable or not found in engine/",
                &self.unexpected,
            ),
            ("not reached", &self.not_reached),
        ];
        let mut lists = lists.into_iter().filter(|(_, marks)| !marks.is_empty());
        lists.try_for_each(|(title, marks)| match marks.len() {
            ..=LISTED_MAX => write!(f, "\n{title}: {}", joined(marks)),
            count => write!(f, "\n{title}: {count} marks, which `-o json` lists"),
        })
    }
}

fn in_directory(directory: &Path) -> io::Result<BTreeSet<String>> {
    let mut marks = BTreeSet::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() && !path.ends_with("tests") {
            marks.extend(in_directory(&path)?);
        } else if path.extension().is_some_and(|it| it == "rs") {
            marks.extend(in_source(&std::fs::read_to_string(path)?));
        }
    }
    Ok(marks)
}

/// The names in each argument of `Runtime::mark` or `Effect::Mark`. If the argument is a variable,
/// the names earlier in its function.
fn in_source(source: &str) -> Vec<String> {
    let calls = source
        .match_indices(".mark(")
        .chain(source.match_indices("::Mark("));
    let marks = calls.flat_map(|(start, _)| {
        let (before, call) = source.split_at(start);
        let mut depth = 0;
        let end = call.find(|c: char| {
            depth += i32::from(c == '(') - i32::from(c == ')');
            c == ')' && depth == 0
        });
        let argument = &call[..end.unwrap_or(0)];
        let function = &before[before.rfind("fn ").unwrap_or(0)..];
        let text = if argument.contains('"') {
            argument
        } else {
            function
        };
        text.split('"').filter(|it| is_name(it))
    });
    marks.map(str::to_owned).collect()
}

fn is_name(text: &str) -> bool {
    text.contains('.')
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_found_in_conditions_and_variables() {
        let source = r#"
            fn f() { rt.buggify("no.a"); rt.mark(if x() { "m.a" } else { "m.b" }); get("no.b"); }
            fn g() { let (name, why) = ("m.c", "a reason."); rt.mark(name); Effect::Mark("m.d") }"#;
        assert_eq!(in_source(source), ["m.a", "m.b", "m.c", "m.d"]);
    }

    #[test]
    fn every_unreachable_mark_exists() {
        assert_eq!(MarkReport::new().err(), None);
    }
}
