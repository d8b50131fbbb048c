//! `highwater acl import`: translates a mosquitto ACL file, without widening anyone's access.
//!
//! Leaving out an allow only narrows access. Leaving out a deny, or a malformed line that may have
//! been meant as one or as a `user` line, could widen it, so then nothing is imported.
//! Source: mosquitto.conf(5), `acl_file`.

use std::collections::BTreeSet;
use std::io::Write;

use highwater_metadata::acl::{Acl, Identity, Operation, PatternType, Permission, ResourceType};

use super::{WILDCARD, report};
use crate::command::failure::Failure;
use crate::command::mosquitto::{self, BATCH_COUNT, ImportArgs};
use crate::command::terminal;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater acl import /etc/mosquitto/acl --dry-run     needs no broker
  highwater acl import /etc/mosquitto/acl

Reads user, topic and pattern lines, and adds to the existing ACLs. An allow that cannot be
translated is reported and skipped, and the exit code is then 1. If a deny cannot be translated, or
a line is malformed, nothing is imported.";

const DENY_NOTE: &str = "note: this deny also applies to Kafka clients, for every topic that may \
    hold such messages; `highwater map set` gives them a topic of their own";

const SETTINGS_NOTE: &str = "\
For the same behaviour as mosquitto, start every broker with these settings:
  mqtt.acl.mode=mosquitto
      accepts every subscription except a replay, and lets topic lines override pattern lines
  mqtt.drop.denied.publishes=true
      acknowledges and drops a denied MQTT 3 publish, and ignores a denied will, instead of closing
      the connection; the device cannot tell that its message is lost
  mqtt.allow.anonymous=true
      only if mosquitto.conf has allow_anonymous true and a password_file
  mqtt.trust.username=true
      only if it has neither a password_file nor user names from certificates";

/// Why a line has no ACL.
#[derive(Debug)]
enum Untranslated {
    /// The line has no effect in mosquitto either.
    Unused,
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
            Err(Untranslated::Unused) => args.report(
                number,
                "note: ignored, as in mosquitto: rules apply to topic names, without $share/GROUP/",
            )?,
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
        .iter()
        .cloned()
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
    if let Some(client) = &mut client {
        let existing = client.acls(Some(ResourceType::MqttTopic))?;
        for acl in existing.iter().filter(|it| !acls.contains(it)) {
            writeln!(
                terminal::stderr(),
                "warning: not in the file, but in force until `highwater acl delete`: {acl}"
            )?;
        }
    }
    writeln!(terminal::stderr(), "{SETTINGS_NOTE}")?;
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
                // mosquitto replaces %u and %c only in pattern lines.
                let rule = rule.replace("%u", "%%u").replace("%c", "%%c");
                let checked = user.map_or(Ok(()), mosquitto::check_user);
                parse_rule(user.unwrap_or(Identity::ANONYMOUS), &rule, checked)
            }
            Some(("pattern", rule)) if rule.contains("%%u") || rule.contains("%%c") => {
                let why = "%%u and %%c stand for the texts %u and %c here";
                parse_rule(WILDCARD, rule, Err(why.to_owned()))
            }
            Some(("pattern", rule)) => parse_rule(WILDCARD, rule, Ok(())),
            _ => Err(Untranslated::Fatal(
                "expected user NAME, topic [ACCESS] FILTER or pattern [ACCESS] FILTER".to_owned(),
            )),
        };
        all.push((number, translated));
    }
    all
}

/// Parses `[ACCESS] FILTER`. `checked` is an error if the line would have another meaning here.
fn parse_rule(user: &str, rule: &str, checked: Result<(), String>) -> Result<Acl, Untranslated> {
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
    if filter.starts_with("$share/") {
        return Err(Untranslated::Unused);
    }
    let acl = Acl {
        resource_type: ResourceType::MqttTopic,
        name: filter.to_owned(),
        pattern: PatternType::Literal,
        principal: format!("User:{user}"),
        host: WILDCARD.to_owned(),
        operation,
        permission,
    };
    match checked.and(acl.check().map_err(|it| it.to_string())) {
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
            ("user a\ntopic b/%u", "allow User:a all mqtt:b/%%u"),
            ("topic deny $share/g/a", "unused"),
            ("user *\ntopic #", "skipped"),
            ("user ANONYMOUS\ntopic #", "skipped"),
            ("pattern read dev-%u/#", "allow User:* read mqtt:dev-%u/#"),
            ("pattern deny %%u", "fatal"),
            ("topic Deny a", "fatal"),
            ("usr b", "fatal"),
            ("user", "fatal"),
        ] {
            let got = translate(text).into_iter().map(|(_, it)| match it {
                Ok(acl) => acl.to_string(),
                Err(Untranslated::Unused) => "unused".to_owned(),
                Err(Untranslated::Skipped(_)) => "skipped".to_owned(),
                Err(Untranslated::Fatal(_)) => "fatal".to_owned(),
            });
            assert_eq!(got.collect::<Vec<_>>(), [expected], "{text}");
        }
    }
}
