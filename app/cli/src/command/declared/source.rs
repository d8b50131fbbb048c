//! The text of a declared file, and the reading of its TOML values. No message quotes a value, which
//! might be a password.

use std::path::{Path, PathBuf};

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::declaration::{Located, Problem};
use crate::command::failure::Failure;
use crate::settings_file::as_text;

/// How many problems an error shows.
const PROBLEMS_SHOWN_MAX: usize = 20;

pub(super) struct Source {
    path: PathBuf,
    text: String,
}

impl Source {
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let text = highwater_text::read(path, &['#']);
        let text = text
            .map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))?;
        let path = path.to_owned();
        Ok(Self { path, text })
    }

    pub(super) fn document(&self) -> Result<Spanned<DeValue<'_>>, Problem> {
        let table = DeTable::parse(&self.text).map_err(|error| Problem {
            at: error.span().map_or(0, |span| span.start),
            value: format!("not TOML: {}", error.message()),
        })?;
        Ok(Spanned::new(
            table.span(),
            DeValue::Table(table.into_inner()),
        ))
    }

    /// `path` as the file names it: relative to its own directory.
    pub(super) fn resolve(&self, path: &str) -> PathBuf {
        self.path.with_file_name("").join(path)
    }

    /// `problem` behind the file's name and its line.
    pub(super) fn located(&self, problem: &Problem) -> String {
        let before = &self.text.as_bytes()[..problem.at.min(self.text.len())];
        let line = 1 + memchr::memchr_iter(b'\n', before).count();
        format!("{}:{line}: {}", self.path.display(), problem.value)
    }

    pub(super) fn failure(&self, mut problems: Vec<Problem>) -> Failure {
        problems.sort_by_key(|problem| problem.at);
        let mut lines = Vec::from_iter(
            problems
                .iter()
                .take(PROBLEMS_SHOWN_MAX)
                .map(|it| self.located(it)),
        );
        if problems.len() > PROBLEMS_SHOWN_MAX {
            lines.push(format!("and {} more", problems.len() - PROBLEMS_SHOWN_MAX));
        }
        lines.push("Nothing was changed.".to_owned());
        Failure::usage(lines.join("\n"))
    }
}

/// A TOML value with its key.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub(super) key: &'a str,
    at: usize,
    value: &'a DeValue<'a>,
}

impl<'a> Item<'a> {
    pub(super) fn new(key: &'a str, value: &'a Spanned<DeValue<'a>>) -> Self {
        let (at, value) = (value.span().start, value.get_ref());
        Self { key, at, value }
    }

    pub(super) fn locate<T>(self, value: T) -> Located<T> {
        Located { at: self.at, value }
    }

    pub(super) fn problem(self, why: impl ToString) -> Problem {
        self.locate(why.to_string())
    }

    pub(super) fn is_table(self) -> bool {
        self.value.is_table()
    }

    /// The entries of a table.
    pub(super) fn entries(self) -> Result<Vec<Self>, Problem> {
        let table = self
            .value
            .as_table()
            .ok_or_else(|| self.expected("a table"))?;
        let entries = table.iter().map(|(key, value)| Self {
            key: key.get_ref(),
            at: key.span().start,
            value: value.get_ref(),
        });
        Ok(entries.collect())
    }

    /// The entries `keys` of a table that has no others.
    pub(super) fn fields<const COUNT: usize>(
        self,
        keys: [&str; COUNT],
    ) -> Result<[Option<Self>; COUNT], Problem> {
        let mut fields = [None; COUNT];
        for entry in self.entries()? {
            let Some(index) = keys.iter().position(|key| *key == entry.key) else {
                // `[topics.a.b]` declares the key `b` of the topic `a`.
                let hint = if entry.is_table() {
                    ". Put a name with a dot in quotes"
                } else {
                    ""
                };
                return Err(entry.problem(format!(
                    "unknown key {:?}; expected {}{hint}",
                    entry.key,
                    keys.join(", ")
                )));
            };
            fields[index] = Some(entry);
        }
        Ok(fields)
    }

    /// The elements of an array. Any other value is the only element.
    pub(super) fn elements(self) -> Vec<Self> {
        match self.value.as_array() {
            Some(array) => array
                .iter()
                .map(|value| Self::new(self.key, value))
                .collect(),
            None => vec![self],
        }
    }

    /// The value as on a command line. The elements of an array are joined with commas.
    pub(super) fn text(self) -> Result<String, Problem> {
        as_text(self.value).map_err(|_| self.expected("a string, a number or a boolean"))
    }

    /// The text after `parse`.
    pub(super) fn parsed<T, E: ToString>(
        self,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<T, Problem> {
        parse(&self.text()?)
            .map_err(|why| self.problem(format!("invalid {}: {}", self.key, why.to_string())))
    }

    pub(super) fn expected(self, what: &str) -> Problem {
        self.problem(format!("{} must be {what}", self.key))
    }
}
