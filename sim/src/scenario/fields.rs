//! Typed access to a TOML table of a scenario file, with rejection of unknown keys.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use toml::{Table, Value};

/// A TOML table and the keys that the parser has looked up. Any other key is unknown.
pub(crate) struct Fields<'a> {
    table_name: &'static str,
    table: &'a Table,
    known_keys: RefCell<Vec<&'static str>>,
}

impl<'a> Fields<'a> {
    pub fn new(place: &'static str, table: &'a Table) -> Self {
        Self {
            table_name: place,
            table,
            known_keys: RefCell::default(),
        }
    }

    /// Whether the table has `key`. Unlike the other methods, this does not make the key known.
    pub fn has(&self, key: &str) -> bool {
        self.table.contains_key(key)
    }

    pub fn value(&self, key: &'static str) -> Option<&'a Value> {
        self.known_keys.borrow_mut().push(key);
        self.table.get(key)
    }

    fn type_error(&self, key: &str, expected: &str) -> String {
        format!("{key} in {} must be {expected}", self.table_name)
    }

    pub fn text(&self, key: &'static str) -> Result<Option<String>, String> {
        match self.value(key) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone())),
            // A broker may be given as a plain integer.
            Some(Value::Integer(number)) => Ok(Some(number.to_string())),
            Some(_) => Err(self.type_error(key, "a string")),
        }
    }

    pub fn texts(&self, key: &'static str) -> Result<Vec<String>, String> {
        let Some(value) = self.value(key) else {
            return Ok(Vec::new());
        };
        let wrong = || self.type_error(key, "a list of strings");
        let text = |value: &Value| match value {
            Value::String(text) => Ok(text.clone()),
            Value::Integer(number) => Ok(number.to_string()),
            _ => Err(wrong()),
        };
        value
            .as_array()
            .ok_or_else(wrong)?
            .iter()
            .map(text)
            .collect()
    }

    pub fn number(&self, key: &'static str) -> Result<Option<u64>, String> {
        let Some(value) = self.value(key) else {
            return Ok(None);
        };
        let number = value.as_integer().and_then(|number| number.try_into().ok());
        number
            .map(Some)
            .ok_or_else(|| self.type_error(key, "a non-negative integer"))
    }

    pub fn number_in(
        &self,
        key: &'static str,
        range: RangeInclusive<u64>,
    ) -> Result<Option<u64>, String> {
        match self.number(key)? {
            Some(number) if !range.contains(&number) => {
                let (low, high) = range.into_inner();
                Err(format!("{key} = {number}: expected {low} to {high}"))
            }
            number => Ok(number),
        }
    }

    pub fn integers(&self, key: &'static str) -> Result<Option<Vec<i64>>, String> {
        let Some(value) = self.value(key) else {
            return Ok(None);
        };
        let all = value.as_array().map(|all| all.iter());
        let all = all.and_then(|all| all.map(Value::as_integer).collect());
        all.map(Some)
            .ok_or_else(|| self.type_error(key, "a list of integers"))
    }

    pub fn flag(&self, key: &'static str) -> Result<Option<bool>, String> {
        match self.value(key) {
            None => Ok(None),
            Some(Value::Boolean(flag)) => Ok(Some(*flag)),
            Some(_) => Err(self.type_error(key, "true or false")),
        }
    }

    /// Parses a non-negative duration such as `250ms` or `2.5s`.
    pub fn time(&self, key: &'static str) -> Result<Option<Duration>, String> {
        let Some(text) = self.text(key)? else {
            return Ok(None);
        };
        let seconds = match text.strip_suffix("ms") {
            Some(ms) => ms.trim().parse::<f64>().map(|ms| ms / 1_000.0),
            None => text.trim_end_matches('s').trim().parse(),
        };
        let time = seconds
            .ok()
            .and_then(|s| Duration::try_from_secs_f64(s).ok());
        time.map(Some)
            .ok_or_else(|| self.type_error(key, "a duration such as \"250ms\" or \"2.5s\""))
    }

    pub fn table(&self, key: &'static str) -> Result<Option<Self>, String> {
        match self.value(key) {
            None => Ok(None),
            Some(Value::Table(table)) => Ok(Some(Self::new(key, table))),
            Some(_) => Err(self.type_error(key, "a table")),
        }
    }

    pub fn tables(&self, key: &'static str) -> Result<Vec<Self>, String> {
        let Some(value) = self.value(key) else {
            return Ok(Vec::new());
        };
        let wrong = || self.type_error(key, "a list of tables");
        let table = |value: &'a Value| value.as_table().map(|table| Self::new(key, table));
        let tables = value.as_array().ok_or_else(wrong)?.iter().map(table);
        tables.collect::<Option<_>>().ok_or_else(wrong)
    }

    /// Rejects keys that the parser did not look up.
    pub fn done(&self) -> Result<(), String> {
        let requested = self.known_keys.borrow();
        let mut unasked = self
            .table
            .keys()
            .filter(|key| !requested.contains(&key.as_str()));
        match unasked.next() {
            Some(key) => Err(unknown(self.table_name, key, &requested)),
            None => Ok(()),
        }
    }
}

/// Formats the error for an unknown `name`, with a known one that it may be a misspelling of, or
/// else with all known ones.
pub(crate) fn unknown(place: &str, name: &str, known: &[&str]) -> String {
    let nearest = known
        .iter()
        .min_by_key(|known| (distance(name, known), known.len().abs_diff(name.len())));
    let is_close = |known: &&&str| 2 * distance(name, known) <= name.len();
    let hint = match nearest.filter(is_close) {
        Some(nearest) => format!("did you mean {nearest:?}?"),
        None => {
            let known: BTreeSet<&str> = known.iter().copied().collect();
            format!("expected one of {}", Vec::from_iter(known).join(", "))
        }
    };
    format!("{name:?} in {place} is unknown; {hint}")
}

/// The Levenshtein distance between two strings.
fn distance(one: &str, other: &str) -> usize {
    let other: Vec<char> = other.chars().collect();
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (at, letter) in one.chars().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], at + 1);
        for (to, known) in other.iter().enumerate() {
            let changed = diagonal + usize::from(letter != *known);
            diagonal = row[to + 1];
            row[to + 1] = changed.min(row[to] + 1).min(diagonal + 1);
        }
    }
    row[other.len()]
}
