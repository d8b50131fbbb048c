//! `ssl.principal.mapping.rules`: turns the subject of a client certificate into a user name.
//!
//! ```text
//! RULE:^CN=(.*?),OU=Services.*$/$1/L, DEFAULT
//! ```
//! Source: KIP-371.

use std::str::FromStr;

use regex_lite::{Captures, Regex};

use super::error::BadValue;

/// A list of rules, of which the first that matches applies.
#[derive(Clone, Debug)]
pub struct PrincipalMapping(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    /// The subject itself.
    Default,
    Replace {
        /// Anchored at both ends.
        pattern: Regex,
        replacement: String,
        /// `L`, `U` or neither.
        case: Option<char>,
    },
}

impl PrincipalMapping {
    /// The user name for `subject`, which is in the form of RFC 2253. `None` if no rule matches or
    /// the name would be empty: the caller closes the connection.
    #[must_use]
    pub fn user_of(&self, subject: &str) -> Option<String> {
        let user = self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace {
                pattern,
                replacement,
                case,
            } => {
                let user = expand(replacement, &pattern.captures(subject)?);
                Some(match case {
                    Some('L') => user.to_lowercase(),
                    Some(_) => user.to_uppercase(),
                    None => user,
                })
            }
        });
        user.filter(|user| !user.is_empty())
    }
}

impl FromStr for PrincipalMapping {
    type Err = BadValue;

    fn from_str(text: &str) -> Result<Self, BadValue> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        loop {
            let bad = |why: String| BadValue::PrincipalRule {
                number: rules.len() + 1,
                why,
            };
            let (rule, after) = take_rule(rest).map_err(bad)?;
            rest = match after.trim_start().strip_prefix(',') {
                Some(after) => after.trim_start(),
                None if after.is_empty() => after,
                None => return Err(bad(format!("expected a comma before {after:?}"))),
            };
            rules.push(rule);
            if rest.is_empty() {
                return Ok(Self(rules));
            }
        }
    }
}

/// Parses the rule at the start of `text`, and returns it with the remaining text.
fn take_rule(text: &str) -> Result<(Rule, &str), String> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, rest));
    }
    let parts = text.strip_prefix("RULE:").and_then(split_at_slash);
    let parts = parts.and_then(|(pattern, rest)| Some((pattern, split_at_slash(rest)?)));
    let (pattern, (replacement, rest)) =
        parts.ok_or("expected DEFAULT or RULE:PATTERN/REPLACEMENT/[L|U]")?;
    // Checked alone first: an unbalanced `a)|(b` would be valid inside the anchors.
    let pattern = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
    let case = rest.chars().next().filter(|case| matches!(case, 'L' | 'U'));
    let rule = Rule::Replace {
        pattern: pattern.map_err(|error| error.to_string())?,
        replacement: replacement.to_owned(),
        case,
    };
    Ok((rule, &rest[usize::from(case.is_some())..]))
}

/// Splits `text` at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut chars = text.char_indices();
    loop {
        match chars.next()? {
            (_, '\\') => drop(chars.next()),
            (at, '/') => return Some((&text[..at], &text[at + 1..])),
            _ => {}
        }
    }
}

/// Expands `$1`, `${name}` and backslash escapes as Java's `Matcher` does. A reference to a group
/// that the pattern lacks stays as it is.
fn expand(replacement: &str, groups: &Captures<'_>) -> String {
    let (mut out, mut chars) = (String::new(), replacement.chars());
    while let Some(next) = chars.next() {
        match next {
            '\\' => out.extend(chars.next()),
            '$' if let Some((text, rest)) = reference(chars.as_str(), groups) => {
                out.push_str(text);
                chars = rest.chars();
            }
            other => out.push(other),
        }
    }
    out
}

/// The text of the group that the start of `text` names, and the remaining text.
fn reference<'t, 's>(text: &'t str, groups: &Captures<'s>) -> Option<(&'s str, &'t str)> {
    if let Some((name, rest)) = text.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        return Some((groups.name(name)?.as_str(), rest));
    }
    // The longest run of digits that is the number of a group.
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (1..=digits).rev().find_map(|len| {
        let number = text[..len]
            .parse()
            .ok()
            .filter(|number| *number < groups.len())?;
        let group = groups.get(number).map_or("", |group| group.as_str());
        Some((group, &text[len..]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(rules: &str, subject: &str) -> Option<String> {
        let mapping: PrincipalMapping = rules.parse().expect(rules);
        mapping.user_of(subject)
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_applies() {
        let rules = "RULE:^CN=(.*?),OU=Services.*$/$1/L , RULE:CN=([a-z]+),O=([a-z]+)/$1@$2/U,\n\
                     DEFAULT";
        for (subject, expected) in [
            ("CN=Billing,OU=Services,O=x", "billing"),
            ("CN=ann,O=acme", "ANN@ACME"),
            ("CN=ann,O=acme,C=DE", "CN=ann,O=acme,C=DE"),
        ] {
            assert_eq!(user(rules, subject).as_deref(), Some(expected));
        }
    }

    #[test]
    fn replacements_follow_java() {
        for (rules, expected) in [
            (r"RULE:CN=(a)\/(b)/$2\/$1/", "b/a"),
            (r"RULE:CN=(a).*/$1x$11\$1$7/", "axa1$1$7"),
            (r"RULE:CN=(?<first>a)(z)?.*/${first}$2/", "a"),
        ] {
            assert_eq!(user(rules, "CN=a/b").as_deref(), Some(expected), "{rules}");
        }
    }

    #[test]
    fn a_subject_has_no_user_without_a_matching_rule_or_with_an_empty_result() {
        assert_eq!(user("RULE:CN=a|CN=b/x/", "CN=ab"), None);
        assert_eq!(user("RULE:CN=(.*)/$1/,DEFAULT", "CN="), None);
        assert_eq!(user("DEFAULT", ""), None);
    }

    #[test]
    fn malformed_rules_are_rejected() {
        for rules in [
            "",
            "default",
            "RULE:a/b",
            "RULE:a/b/X",
            "RULE:(/b/",
            "RULE:a)|(b/c/",
            "DEFAULT DEFAULT",
        ] {
            assert!(rules.parse::<PrincipalMapping>().is_err(), "{rules}");
        }
    }
}
