//! Reads the lines of mosquitto.conf and of the files that it includes. Source: mosquitto.conf(5).

use std::collections::BTreeSet;

use crate::context::{Context, join, unreadable};
use crate::directives::{self, Directive};
use crate::password_file;
use crate::report::{Entry, Outcome};

/// A line that is neither empty nor a comment.
#[derive(Debug)]
pub(crate) struct Line {
    /// That of its entry in the report.
    pub(crate) index: usize,
    /// 0 for the main file, and then a number for each included one.
    pub(crate) file: usize,
    /// The current name of its option.
    pub(crate) name: String,
    pub(crate) directive: &'static Directive,
    /// The rest of the line, trimmed; not empty.
    pub(crate) value: String,
}

/// What a plugin does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plugin {
    /// `persist-sqlite` of mosquitto 2.1, which keeps the state in a database of its own.
    Persistence,
    /// It may decide who has access.
    Other,
}

impl Line {
    /// The words of the value, up to a comment.
    pub(crate) fn words(&self) -> impl Iterator<Item = &str> {
        let words = self.value.split_ascii_whitespace();
        words.take_while(|word| !word.starts_with('#'))
    }

    /// The first word of the value, which is all that mosquitto reads of a number or a boolean.
    pub(crate) fn word(&self) -> &str {
        self.words().next().unwrap_or_default()
    }

    /// The kind of plugin that it loads, if any.
    pub(crate) fn plugin(&self) -> Option<Plugin> {
        let loads = directives::PLUGINS.split(' ').any(|name| name == self.name);
        let file = self.value.rsplit(['/', '\\']).next().unwrap_or_default();
        loads.then(|| {
            if file.replace('-', "_").contains("persist_sqlite") {
                Plugin::Persistence
            } else {
                Plugin::Other
            }
        })
    }
}

/// Returns the lines with known options, in the order in which mosquitto reads them. Every line
/// gets an entry in the report.
pub(crate) fn read(context: &mut Context<'_>, path: &str) -> Vec<Line> {
    let mut reader = Reader {
        context,
        lines: Vec::new(),
        paths: BTreeSet::from([path.to_owned()]),
    };
    match reader.context.source.read(path) {
        Ok(content) => reader.file(path, &content),
        Err(error) => (reader.context.report).add(path, Outcome::Stops, unreadable(path, &error)),
    }
    let Reader {
        context, mut lines, ..
    } = reader;
    let loads = lines
        .iter()
        .filter(|line| line.plugin() == Some(Plugin::Persistence));
    let names = BTreeSet::from_iter(loads.map(|line| line.word().to_owned()));
    let uses_one = |line: &mut Line| line.name == "plugin_use" && names.contains(line.word());
    for line in lines.extract_if(.., uses_one) {
        context.ignore(&line, "that plugin does not decide who has access");
    }
    lines
}

struct Reader<'a, 'c> {
    context: &'a mut Context<'c>,
    lines: Vec<Line>,
    /// The files that were read.
    paths: BTreeSet<String>,
}

impl Reader<'_, '_> {
    fn file(&mut self, path: &str, content: &[u8]) {
        let file = self.paths.len() - 1;
        let text = match highwater_text::decode(content, &['#']) {
            Ok(text) => text,
            Err(error) => {
                return (self.context.report).add(path, Outcome::Stops, error.to_string());
            }
        };
        for (number, text) in password_file::lines(&text) {
            let place = format!("{path}:{number}");
            let Some(line) = self.line(place, file, text) else {
                continue;
            };
            if line.name == "include_dir" {
                self.include(&line);
            } else {
                self.lines.push(line);
            }
        }
    }

    fn line(&mut self, place: String, file: usize, text: &str) -> Option<Line> {
        let report = &mut self.context.report;
        if text.contains(|char: char| char.is_control() && char != '\t') {
            let why = "the line has a control character";
            report.add(&place, Outcome::Stops, why.to_owned());
            return None;
        }
        let (key, value) = text.split_once([' ', '\t']).unwrap_or((text, ""));
        let (name, value) = (directives::current_name(key), value.trim_ascii());
        let directive = directives::find(name);
        let index = report.entries.len();
        report.entries.push(Entry {
            place,
            text: match directive {
                Some(_) if directives::is_secret(name) => format!("{key} ***"),
                Some(_) => format!("{key} {value}"),
                // A word without a value may be a password that was wrapped to the next line.
                None if value.is_empty() => "***".to_owned(),
                None => format!("{key} ***"),
            },
            outcome: None,
            explanation: String::new(),
        });
        let Some(directive) = directive.filter(|_| !value.is_empty()) else {
            let why = match directive {
                Some(_) => "the option needs a value",
                None => "the option is unknown, and may restrict access. If it does not, remove it",
            };
            report.set(index, Outcome::Stops, why.to_owned());
            return None;
        };
        Some(Line {
            index,
            file,
            name: name.to_owned(),
            directive,
            value: value.to_owned(),
        })
    }

    fn include(&mut self, line: &Line) {
        if line.file > 0 {
            return self
                .context
                .ignore(line, "mosquitto reads it only in the main file");
        }
        let mut names = self.context.list(line);
        names.retain(|name| {
            name.strip_suffix(".conf")
                .is_some_and(|stem| !stem.is_empty())
        });
        // A.conf, a.conf, B.conf, b.conf
        let order = |byte: u8| (byte.to_ascii_uppercase(), byte);
        names.sort_by_cached_key(|name| Vec::from_iter(name.bytes().map(order)));
        match &names[..] {
            [] => self.context.ignore(line, "the directory has no .conf file"),
            _ => self
                .context
                .keep(line, format!("the lines of {}", names.join(", "))),
        }
        for name in names {
            let path = join(&line.value, &name);
            if !self.paths.insert(path.clone()) {
                self.context
                    .stop(line, format!("it includes {path:?} a second time"));
            } else if let Some(content) = self.context.read(line, &path) {
                self.file(&path, &content);
            }
        }
    }
}
