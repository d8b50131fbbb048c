//! `highwater acl import`: translates a mosquitto ACL file, without widening anyone's access.
//!
//! Leaving out an allow only narrows access. Leaving out a deny, or a malformed line that may have
//! been meant as one or as a `user` line, could widen it, so then nothing is imported.
//! Source: mosquitto.conf(5), `acl_file`.

use std::collections::BTreeSet;

use highwater_metadata::acl::{Acl, Identity, Operation, PatternType, Permission, ResourceType};

use super::{WILDCARD, report};
use crate::command::failure::Failure;
use crate::command::mosquitto::{self, BATCH_COUNT, ImportArgs};

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater acl import /etc/mosquitto/acl --dry-run     needs no broker
  highwater acl import /etc/mosquitto/acl

Reads user, topic and pattern lines, and adds to the existing ACLs. An allow that cannot be
translated is reported and skipped, and the exit code is then 1. If a deny cannot be translated, or
a line is malformed, nothing is imported.";

const DENY_NOTE: &str = "note: this deny also applies to Kafka clients, for every topic that may \
    hold such messages; `highwater map set` gives them a topic of their own";

/// Why a line has no ACL.
#[derive(Debug)]
enum Untranslated {
    /// The other lines can be imported.
    Skipped(String),
    /// The other lines could allow too much without it.
    Fatal(String),
}

pub(super) fn run(args: &ImportArgs) -> Result<(), Failure> {
    let (mut acls, mut skipped_count, mut has_fatal) = (BTreeSet::new(), 0, false);
    for (number, translated) in translate(&args.read()?) {
        match translated {
            Ok(acl) => {
                if acl.permission == Permission::Deny {
                    args.report(number, DENY_NOTE)?;
                }
                acls.insert(acl);
            }
            Err(Untranslated::Skipped(why)) => {
                args.report(number, format_args!("skipped: {why}"))?;
                skipped_count += 1;
            }
            Err(Untranslated::Fatal(why)) => {
                args.report(number, format_args!("error: {why}"))?;
                has_fatal = true;
            }
        }
    }
    if has_fatal {
        return Err(Failure::failed(
            "nothing was imported, because the other lines could allow more than in mosquitto. \
             Correct the lines with errors.",
        ));
    }
    // No allow is created before every deny exists.
    let (denies, allows): (Vec<_>, Vec<_>) = acls
        .into_iter()
        .partition(|it| it.permission == Permission::Deny);
    let mut client = (!args.dry_run)
        .then(|| args.bootstrap.connect())
        .transpose()?;
    for batch in denies.chunks(BATCH_COUNT).chain(allows.chunks(BATCH_COUNT)) {
        match &mut client {
            Some(client) => report("created", batch, client.create_acls(batch)?)?,
            None => report("would create", batch, batch.iter().map(|_| Ok(())))?,
        }
    }
    mosquitto::conclude(skipped_count)
}

/// The number and the translation of each line, other than `user` lines.
fn translate(text: &str) -> Vec<(usize, Result<Acl, Untranslated>)> {
    let (mut user, mut all) = (None, Vec::new());
    for (number, line) in mosquitto::lines(text) {
        let translated = match split_word(line) {
            Some(("user", name)) => {
                user = Some(name);
                continue;
            }
            Some(("topic", rule)) => {
                parse_rule(user.unwrap_or(Identity::ANONYMOUS), rule, |filter| {
                    if filter.contains("%u") || filter.contains("%c") {
                        return Err("mosquitto replaces %u and %c only in pattern lines".to_owned());
                    }
                    user.map_or(Ok(()), mosquitto::check_user)
                })
            }
            Some(("pattern", rule)) => parse_rule(WILDCARD, rule, |_| Ok(())),
            _ => Err(Untranslated::Fatal(
                "expected user NAME, topic [ACCESS] FILTER or pattern [ACCESS] FILTER".to_owned(),
            )),
        };
        all.push((number, translated));
    }
    all
}

/// Parses `[ACCESS] FILTER`. `check` gets the filter, and rejects what has another meaning here.
fn parse_rule(
    user: &str,
    rule: &str,
    check: impl Fn(&str) -> Result<(), String>,
) -> Result<Acl, Untranslated> {
    let (access, filter) = split_word(rule).unwrap_or(("readwrite", rule));
    let (permission, operation) = match access {
        "read" => (Permission::Allow, Operation::Read),
        "write" => (Permission::Allow, Operation::Write),
        "readwrite" => (Permission::Allow, Operation::All),
        "deny" => (Permission::Deny, Operation::All),
        _ => {
            let why = "the access type must be read, write, readwrite or deny";
            return Err(Untranslated::Fatal(why.to_owned()));
        }
    };
    let acl = Acl {
        resource_type: ResourceType::MqttTopic,
        name: filter.to_owned(),
        pattern: PatternType::Literal,
        principal: format!("User:{user}"),
        host: WILDCARD.to_owned(),
        operation,
        permission,
    };
    match check(filter).and(acl.check().map_err(|it| it.to_string())) {
        Ok(()) => Ok(acl),
        Err(why) if permission == Permission::Allow => Err(Untranslated::Skipped(why)),
        Err(why) => Err(Untranslated::Fatal(why)),
    }
}

/// Splits off the first word. As in mosquitto, only a space ends it.
fn split_word(text: &str) -> Option<(&str, &str)> {
    text.split_once(' ')
        .map(|(word, rest)| (word, rest.trim_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_translated_exactly_or_not_at_all() {
        for (text, expected) in [
            (
                "# all\r\ntopic read a/#\r\n",
                "allow User:ANONYMOUS read mqtt:a/#",
            ),
            (
                "user a b\n topic  write  c d ",
                "allow User:a b write mqtt:c d",
            ),
            ("user a\ntopic read", "allow User:a all mqtt:read"),
            ("user a\npattern deny %u/%c", "deny User:* all mqtt:%u/%c"),
            ("user a\ntopic b/%u", "skipped"),
            ("user *\ntopic #", "skipped"),
            ("user ANONYMOUS\ntopic #", "skipped"),
            ("pattern read dev-%u/#", "skipped"),
            ("pattern deny dev-%u/#", "fatal"),
            ("topic Deny a", "fatal"),
            ("usr b", "fatal"),
            ("user", "fatal"),
        ] {
            let got = translate(text).into_iter().map(|(_, it)| match it {
                Ok(acl) => acl.to_string(),
                Err(Untranslated::Skipped(_)) => "skipped".to_owned(),
                Err(Untranslated::Fatal(_)) => "fatal".to_owned(),
            });
            assert_eq!(got.collect::<Vec<_>>(), [expected], "{text}");
        }
    }
}
