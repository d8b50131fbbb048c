//! Translates an ACL file of mosquitto, without widening anyone's access.
//!
//! Leaving out an allow only narrows access. Leaving out a deny, or a malformed line that may have
//! been meant as one or as a `user` line, could widen it, so then nothing is imported.
//! Source: mosquitto.conf(5), `acl_file`.

use highwater_metadata::acl::{Acl, Identity, Operation, PatternType, Permission, ResourceType};

use crate::password_file::{check_user, lines};

/// Every user, or every host.
pub(crate) const WILDCARD: &str = "*";

/// Why a line has no ACL.
#[derive(Debug)]
pub enum Untranslated {
    /// The line has no effect in mosquitto either.
    Unused,
    /// The other lines can be imported.
    Skipped(String),
    /// The other lines could allow too much without it.
    Fatal(String),
}

/// The number and the translation of each line, other than `user` lines.
#[must_use]
pub fn translate(text: &str) -> Vec<(usize, Result<Acl, Untranslated>)> {
    let (mut user, mut all) = (None, Vec::new());
    for (number, line) in lines(text) {
        let translated = match split_word(line) {
            Some(("user", name)) => {
                user = Some(name);
                continue;
            }
            Some(("topic", rule)) => {
                // mosquitto replaces %u and %c only in pattern lines.
                let rule = rule.replace("%u", "%%u").replace("%c", "%%c");
                let checked = user.map_or(Ok(()), check_user);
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
    let acl = mqtt_acl(user, permission, operation, filter);
    match checked.and(acl.check().map_err(|error| error.to_string())) {
        Ok(()) => Ok(acl),
        Err(why) if permission == Permission::Allow => Err(Untranslated::Skipped(why)),
        Err(why) => Err(Untranslated::Fatal(why)),
    }
}

/// The ACL of `user` on the topic filter `filter`, from any host.
pub(crate) fn mqtt_acl(
    user: &str,
    permission: Permission,
    operation: Operation,
    filter: &str,
) -> Acl {
    Acl {
        resource_type: ResourceType::MqttTopic,
        name: filter.to_owned(),
        pattern: PatternType::Literal,
        principal: format!("User:{user}"),
        host: WILDCARD.to_owned(),
        operation,
        permission,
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
