//! The inputs of a plan, and what its steps collect.

use std::collections::BTreeMap;
use std::io;

use crate::lines::Line;
use crate::report::{Outcome, Report};

/// Read access to mosquitto's files.
pub trait Files {
    /// The content of the regular file `path`.
    ///
    /// # Errors
    /// Those of the file system.
    fn read(&self, path: &str) -> io::Result<Vec<u8>>;

    /// The names in the directory `path`, in any order.
    ///
    /// # Errors
    /// Those of the file system.
    fn list(&self, path: &str) -> io::Result<Vec<String>>;
}

/// Files in memory, by path.
impl Files for BTreeMap<String, Vec<u8>> {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        Ok(self.get(path).ok_or(io::ErrorKind::NotFound)?.clone())
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let directory = join(path, "");
        let names = self.keys().filter_map(|path| path.strip_prefix(&directory));
        Ok(names.map(str::to_owned).collect())
    }
}

/// What a plan needs besides mosquitto's files.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The absolute path of the directory for [`crate::Plan::files`].
    pub files_dir: String,
    /// `HOST:PORT` of the Kafka listener.
    pub kafka_address: String,
    /// `HOST:PORT` of the console.
    pub http_address: String,
    /// Settings that override those of the plan.
    pub settings: Vec<(String, String)>,
    /// Whether the defaults are those of mosquitto 1.6, which admits more than 2.0 does.
    pub is_version_1: bool,
    /// Whether to continue without the stored data that cannot be imported.
    pub salvage: bool,
    /// Whether mosquitto may be running, and so may have no database yet.
    pub is_dry_run: bool,
    /// The users of sessions for which the database has none, by client id; `*` is any other id.
    pub session_users: BTreeMap<String, String>,
    /// The machine's host name, from which mosquitto derives the client ids of bridges.
    pub host_name: String,
    /// Whether the machine can listen on IPv6 addresses.
    pub has_ipv6: bool,
    /// The current time in ms since the Unix epoch.
    pub now_ms: i64,
}

/// The state of a plan that is being made.
pub(crate) struct Context<'a> {
    pub(crate) source: &'a dyn Files,
    pub(crate) options: &'a Options,
    pub(crate) report: Report,
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) files: BTreeMap<String, Vec<u8>>,
    pub(crate) notes: Vec<String>,
}

impl Context<'_> {
    pub(crate) fn keep(&mut self, line: &Line, result: impl Into<String>) {
        self.report.set(line.index, Outcome::Kept, result.into());
    }

    pub(crate) fn ignore(&mut self, line: &Line, why: impl Into<String>) {
        self.report.set(line.index, Outcome::NoEffect, why.into());
    }

    pub(crate) fn omit(&mut self, line: &Line, why: impl Into<String>) {
        self.report.set(line.index, Outcome::NotKept, why.into());
    }

    pub(crate) fn stop(&mut self, line: &Line, why: impl Into<String>) {
        self.report.set(line.index, Outcome::Stops, why.into());
    }

    /// Reports a part of the stored data that cannot be imported.
    pub(crate) fn lose(&mut self, place: &str, what: String) {
        self.report_loss(place, what, "To import the rest, add --salvage");
    }

    /// Reports that nothing of the database `path` can be imported.
    pub(crate) fn lose_database(&mut self, path: &str, why: &str) {
        let what =
            format!("{why}. None of its retained messages, sessions and queues can be imported");
        self.report_loss(
            path,
            what,
            "To import only the configuration, users and ACLs, add --salvage",
        );
    }

    fn report_loss(&mut self, place: &str, what: String, advice: &str) {
        if self.options.salvage {
            self.report.add(place, Outcome::NotKept, what);
        } else {
            let why = format!("{what}. {advice}");
            self.report.add(place, Outcome::Stops, why);
        }
    }

    /// Sets `key`, and returns the setting as the report shows it.
    pub(crate) fn set(&mut self, key: &str, value: impl ToString) -> String {
        let value = value.to_string();
        let shown = format!("{key}={value}");
        self.settings.insert(key.to_owned(), value);
        shown
    }

    /// The value of a boolean `line`; `None` if there is no line or its value is invalid.
    pub(crate) fn flag(&mut self, line: Option<&Line>) -> Option<bool> {
        let line = line?;
        match line.word() {
            "true" | "1" => return Some(true),
            "false" | "0" => return Some(false),
            _ => self.stop(line, "the value must be true or false"),
        }
        None
    }

    /// The value of `line`; `None` if it is not an integer.
    pub(crate) fn number(&mut self, line: &Line) -> Option<i64> {
        let number = line.word().parse().ok();
        if number.is_none() {
            self.stop(line, "the value must be an integer");
        }
        number
    }

    /// The content of the file `path`, which `line` refers to; `None` if it cannot be read.
    pub(crate) fn read(&mut self, line: &Line, path: &str) -> Option<Vec<u8>> {
        let content = self.source.read(path).map(highwater_text::without_mark);
        content
            .map_err(|error| self.stop(line, unreadable(path, &error)))
            .ok()
    }

    /// The names in the directory that `line` names.
    pub(crate) fn list(&mut self, line: &Line) -> Vec<String> {
        let names = self.source.list(&line.value);
        let names = names.map_err(|error| self.stop(line, unreadable(&line.value, &error)));
        names.unwrap_or_default()
    }

    /// Adds a file for the broker, and returns its absolute path.
    pub(crate) fn add_file(&mut self, name: &str, content: Vec<u8>) -> String {
        self.files.insert(name.to_owned(), content);
        join(&self.options.files_dir, name)
    }
}

/// The path of `name` in `directory`, which may be empty.
pub(crate) fn join(directory: &str, name: &str) -> String {
    match directory {
        "" => name.to_owned(),
        _ => format!("{}/{name}", directory.trim_end_matches('/')),
    }
}

pub(crate) fn unreadable(path: &str, error: &io::Error) -> String {
    let advice = match error.kind() {
        io::ErrorKind::PermissionDenied => "run the command with sudo",
        _ if path.starts_with('/') => "check the path",
        _ => "run the command in mosquitto's working directory",
    };
    format!("cannot read {path:?}: {error}; {advice}")
}
