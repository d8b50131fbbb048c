//! Assigns each line to the broker, a listener or a bridge, and applies the rules of the table.

use std::collections::BTreeMap;

use crate::context::Context;
use crate::directives::{Rule, Scope, Value};
use crate::lines::{Line, Plugin};

/// The lines of a configuration, by what they apply to.
#[derive(Default)]
pub(crate) struct Sections<'a> {
    pub(crate) global: Section<'a>,
    /// The first is the default listener, which has no line `listener`.
    pub(crate) listeners: Vec<Section<'a>>,
    pub(crate) bridges: Vec<Section<'a>>,
    pub(crate) is_per_listener: bool,
}

/// The lines that apply to one thing, in order.
#[derive(Default)]
pub(crate) struct Section<'a> {
    pub(crate) lines: Vec<&'a Line>,
}

impl<'a> Sections<'a> {
    /// Also reports the lines whose rule depends on nothing else.
    pub(crate) fn new(context: &mut Context<'_>, lines: &'a [Line]) -> Self {
        let mut sections = Self::default();
        sections.listeners.push(Section::default());
        for line in lines
            .iter()
            .filter(|line| line.name == "per_listener_settings")
        {
            sections.is_per_listener = context.flag(Some(line)).unwrap_or_default();
            context.keep(
                line,
                "the login settings of each listener; users and ACLs are shared",
            );
        }
        // Each file starts at the default listener and without a bridge.
        let mut current = BTreeMap::<usize, (usize, Option<usize>)>::new();
        for line in lines {
            let (listener, bridge) = current.entry(line.file).or_default();
            if line.name == "listener" {
                *listener = sections.listeners.len();
                sections.listeners.push(Section::default());
            } else if line.name == "connection" {
                *bridge = Some(sections.bridges.len());
                sections.bridges.push(Section::default());
            }
            let section = match (line.directive.scope, *bridge) {
                _ if matches!(&*line.name, "port" | "bind_address") => &mut sections.listeners[0],
                (Scope::Security, _) if !sections.is_per_listener => &mut sections.global,
                (Scope::Global, _) => &mut sections.global,
                (Scope::Listener | Scope::Security, _) => &mut sections.listeners[*listener],
                (Scope::Bridge, Some(bridge)) => &mut sections.bridges[bridge],
                (Scope::Bridge, None) => {
                    context.stop(line, "no line `connection` precedes it in its file");
                    continue;
                }
            };
            section.lines.push(line);
            report_fixed_rule(context, line);
        }
        sections
    }
}

impl<'a> Section<'a> {
    /// The line of the option `name` that counts: the last.
    pub(crate) fn get(&self, name: &str) -> Option<&'a Line> {
        self.lines.iter().rfind(|line| line.name == name).copied()
    }

    pub(crate) fn has_plugin(&self, kind: Plugin) -> bool {
        self.lines.iter().any(|line| line.plugin() == Some(kind))
    }

    /// The lines that count among those with [`Rule::Setting`], each with its key and value.
    pub(crate) fn settings(
        &self,
        context: &mut Context<'_>,
    ) -> Vec<(&'a Line, &'static str, String)> {
        let mut settings = Vec::new();
        for line in self.lines.iter().copied() {
            if let Rule::Setting(key, value) = line.directive.rule
                && !self.is_overridden(line)
            {
                settings.extend(convert(context, line, value).map(|value| (line, key, value)));
            }
        }
        settings
    }

    /// Reports `why` for the lines that nothing has used.
    pub(crate) fn ignore_rest(&self, context: &mut Context<'_>, why: &str) {
        let last = BTreeMap::from_iter(self.lines.iter().map(|line| (&line.name, line.index)));
        for line in &self.lines {
            if last[&line.name] == line.index || line.name == "topic" {
                context.ignore(line, why);
            } else {
                context.ignore(line, "a later line overrides it");
            }
        }
    }

    fn is_overridden(&self, line: &Line) -> bool {
        self.get(&line.name)
            .is_some_and(|last| last.index > line.index)
    }
}

fn report_fixed_rule(context: &mut Context<'_>, line: &Line) {
    if line.plugin() == Some(Plugin::Persistence) {
        let what =
            "the retained messages, sessions and queues in its SQLite database cannot be imported";
        return if context.options.salvage {
            context.omit(line, what);
        } else {
            let advice = "Keep this line and add --salvage to import the rest. Then copy the retained \
                          messages over a bridge: see docs/users/from-mosquitto.md";
            context.stop(line, format!("{what}. {advice}"));
        };
    }
    let value = String::from_iter(line.words());
    match line.directive.rule {
        Rule::Translated | Rule::Setting(..) => {}
        Rule::NoEffect(why) => context.ignore(line, why),
        Rule::NotKept(_, same) | Rule::Stops(_, same)
            if same.split_ascii_whitespace().any(|word| word == value) =>
        {
            context.ignore(line, "Highwater always behaves like this");
        }
        Rule::NotKept(why, _) => context.omit(line, why),
        Rule::Stops(why, _) => context.stop(line, why),
    }
}

/// `None` if the line sets nothing, and has its outcome.
fn convert(context: &mut Context<'_>, line: &Line, value: Value) -> Option<String> {
    match value {
        Value::Text => Some(line.value.clone()),
        Value::Flag => context.flag(Some(line)).map(|flag| flag.to_string()),
        Value::Choice(choices) => {
            let choice = choices.iter().find(|(theirs, _)| *theirs == line.word());
            if choice.is_none() {
                let words = Vec::from_iter(choices.iter().map(|(theirs, _)| *theirs));
                context.stop(
                    line,
                    format!("the value must be one of {}", words.join(", ")),
                );
            }
            choice.map(|(_, ours)| (*ours).to_owned())
        }
        Value::Limit { min, max, extra } => {
            let number = context.number(line)?;
            if number < 1 {
                context.ignore(line, "it sets no limit");
                return None;
            }
            let limit = number.saturating_add(extra).clamp(min, max);
            if limit != number.saturating_add(extra) {
                context.omit(
                    line,
                    format!("the nearest possible limit is {limit}, which is used"),
                );
            }
            Some(limit.to_string())
        }
        Value::Period => {
            let seconds = period_seconds(line.word());
            if seconds.is_none() {
                context.stop(line, "the value must be a number with h, d, w, m or y");
            }
            seconds.map(|seconds| seconds.to_string())
        }
    }
}

fn period_seconds(word: &str) -> Option<i32> {
    const DAY: i32 = 86_400;
    let units = [
        ('s', 1),
        ('h', 3_600),
        ('d', DAY),
        ('w', 7 * DAY),
        ('m', 30 * DAY),
        ('y', 365 * DAY),
    ];
    units.into_iter().find_map(|(suffix, unit)| {
        let count = word.strip_suffix(suffix)?.parse::<i32>().ok()?;
        (count > 0).then(|| count.saturating_mul(unit))
    })
}
