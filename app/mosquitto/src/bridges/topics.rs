//! Translates the lines `topic` of a bridge into its groups of filters.

use highwater_metadata::bridges::BridgeDefinition;
use highwater_metadata::mapping::escape;

use crate::context::Context;
use crate::lines::Line;
use crate::sections::Section;

/// One line `topic`, as the options of a definition.
struct Topic {
    /// Such as `out=a/#`.
    filter: String,
    /// The QoS and the prefixes.
    group: String,
    has_prefix: bool,
}

/// The filters of all lines with their options, as the end of a definition.
pub(super) fn translate(context: &mut Context<'_>, section: &Section<'_>) -> String {
    let mut topics = Vec::new();
    for line in section.lines.iter().filter(|line| line.name == "topic") {
        match parse(line) {
            Ok(topic) => {
                context.keep(line, format!("{} {}", topic.filter, topic.group));
                topics.push(topic);
            }
            Err(why) => context.stop(line, why),
        }
    }
    // mosquitto renames by the first matching line that has a prefix, and we by the first of all.
    topics.sort_by_key(|topic| !topic.has_prefix);
    let groups = topics
        .chunk_by(|first, second| first.group == second.group)
        .map(|same| {
            let filters = Vec::from_iter(same.iter().map(|topic| &*topic.filter));
            format!("{} {}", filters.join(" "), same[0].group)
        });
    Vec::from_iter(groups).join(" and ")
}

/// Parses `PATTERN [DIRECTION [QOS [LOCAL_PREFIX [REMOTE_PREFIX]]]]`.
fn parse(line: &Line) -> Result<Topic, String> {
    let (pattern, rest) = match line.value.strip_prefix('"') {
        Some(quoted) => quoted.split_once('"').ok_or("a quote is not closed")?,
        None => line
            .value
            .split_once([' ', '\t'])
            .unwrap_or((&line.value, "")),
    };
    let mut words = rest
        .split_ascii_whitespace()
        .take_while(|word| !word.starts_with('#'));
    let direction = words.next().unwrap_or("out").to_ascii_lowercase();
    if !matches!(&*direction, "out" | "in" | "both") {
        return Err("the direction must be out, in or both".to_owned());
    }
    let mut group = format!("qos={}", escape(words.next().unwrap_or("0")));
    let [local, remote] = [(); 2].map(|()| {
        words
            .next()
            .filter(|word| *word != "\"\"")
            .unwrap_or_default()
    });
    let (share_group, remote, pattern) = match (split_share(remote), split_share(pattern)) {
        (Some((name, remote)), _) if direction == "in" => (name, remote, pattern),
        (None, Some((name, pattern))) if direction == "in" && remote.is_empty() => {
            (name, remote, pattern)
        }
        _ => ("", remote, pattern),
    };
    for (key, value) in [
        ("local.prefix", local),
        ("remote.prefix", remote),
        ("share.group", share_group),
    ] {
        if !value.is_empty() {
            group += &format!(" {key}={}", escape(value));
        }
    }
    let filter = format!("{direction}={}", escape(pattern));
    let alone = format!("bridge mqtt://host {filter} {group}").parse::<BridgeDefinition>();
    alone.map_err(|error| error.to_string())?;
    Ok(Topic {
        filter,
        group,
        has_prefix: !local.is_empty() || !remote.is_empty(),
    })
}

/// Splits `$share/GROUP/REST`.
fn split_share(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix("$share/")?.split_once('/')
}
