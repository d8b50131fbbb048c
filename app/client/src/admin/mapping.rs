//! Changes the rules that map MQTT topic names to Kafka topics.

use std::thread;
use std::time::{Duration, Instant};

use highwater_metadata::mapping::{MESSAGES_TOPIC, RULES_SETTING, Rule, Rules};
use kafka_protocol::error::ResponseError;

use super::{AdminError, Expected, shared_setting};
use crate::kafka::{Client, ClientError, TIMEOUT};

/// After this long, a partition in which the new rules have no start offset counts as unavailable.
const FENCE_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause between two checks whether a broker applies new rules.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The unavailable partitions, in which earlier rules still apply.
pub type Pending = Vec<(String, u32)>;

/// The consequences of a change of the rules.
pub struct Applied {
    /// See [`Pending`].
    pub pending: Pending,
    /// What the operator must do now, as sentences.
    pub warnings: Vec<String>,
}

/// Adds `rule` at `position`, from 1, or else before the first broader rule. Returns its position
/// and the rule with the same filter that it replaced, whose text must be `expected`.
///
/// # Errors
/// See [`AdminError`].
pub fn set(
    client: &mut Client,
    rule: &Rule,
    position: Option<u16>,
    expected: &Expected<String>,
) -> Result<((usize, Option<Rule>), Applied), AdminError> {
    let (result, mut applied) = change(client, |rules| {
        let old = rules
            .iter()
            .find(|it| it.filter() == rule.filter())
            .cloned();
        check(expected, rule.filter(), old.as_ref())?;
        Ok((insert(rules, rule, position), old))
    })?;
    // Metadata waits for the creation of a rule's topic, and fails with this error without it.
    if rule.exposed_as().is_none()
        && let Err(ClientError::Rejected { code, .. }) = client.topic(rule.topic(), false)
        && code == ResponseError::LeaderNotAvailable.code()
    {
        applied.warnings.push(format!(
            "Topic {} cannot be created yet; `highwater cluster status` shows why.",
            rule.topic()
        ));
    }
    Ok((result, applied))
}

/// Deletes the rules with `filters`, all or none. The text of each must be `expected`.
///
/// # Errors
/// See [`AdminError`].
pub fn delete(
    client: &mut Client,
    filters: &[String],
    expected: &Expected<String>,
) -> Result<Applied, AdminError> {
    let ((), applied) = change(client, |rules| {
        for filter in filters {
            let at = rules.iter().position(|it| it.filter() == filter);
            check(expected, filter, at.map(|at| &rules[at]))?;
            rules.remove(at.ok_or_else(|| AdminError::UnknownRule(filter.clone()))?);
        }
        Ok(())
    })?;
    Ok(applied)
}

fn check(
    expected: &Expected<String>,
    filter: &str,
    present: Option<&Rule>,
) -> Result<(), AdminError> {
    expected.check(
        format!("The rule for `{filter}`"),
        present.map(Rule::to_string).as_ref(),
    )
}

/// The rules that are configured, which apply now or soon.
///
/// # Errors
/// See [`AdminError`].
pub fn configured(client: &mut Client) -> Result<Rules, AdminError> {
    let status = client.across_failover(|it| it.mapping(None))?;
    Ok(status.configured.unwrap_or(status.active).parse()?)
}

/// The `wanted` rules in their order, together with the `present` ones that have other filters.
#[must_use]
pub fn merged(present: &[Rule], wanted: &[Rule]) -> Vec<Rule> {
    let is_wanted = |rule: &&Rule| wanted.iter().any(|it| it.filter() == rule.filter());
    if present.iter().filter(is_wanted).eq(wanted) {
        return present.to_vec();
    }
    let mut rules = wanted.to_vec();
    for rule in present.iter().filter(|rule| !is_wanted(rule)) {
        insert(&mut rules, rule, None);
    }
    rules
}

/// Replaces the rules `old` by `new`. Rules that were added since `old` was read stay.
///
/// # Errors
/// See [`AdminError`].
pub fn replace(client: &mut Client, old: &[Rule], new: &[Rule]) -> Result<Applied, AdminError> {
    let ((), applied) = change(client, |rules| {
        rules.retain(|rule| !old.contains(rule));
        *rules = merged(rules, new);
        Ok(())
    })?;
    Ok(applied)
}

/// Waits until the text of the active rules of every live broker satisfies `is_applied`.
pub fn await_rules(
    client: &mut Client,
    is_applied: &dyn Fn(&str) -> bool,
) -> Result<Pending, AdminError> {
    let (began, mut pending) = (Instant::now(), Vec::new());
    for (id, addr) in client.across_failover(Client::cluster)?.brokers {
        pending = loop {
            match client.mapping(Some(&addr)) {
                Ok(status)
                    if is_applied(&status.active)
                        && (status.pending.is_empty() || began.elapsed() > FENCE_TIMEOUT) =>
                {
                    break status.pending;
                }
                // A broker that has just died gets the rules before it serves again.
                Err(error) if error.is_outage() => break pending,
                Ok(_) if began.elapsed() < TIMEOUT => thread::sleep(POLL_INTERVAL),
                Ok(_) => return Err(AdminError::RulesNotApplied(id)),
                Err(error) => return Err(error.into()),
            }
        };
    }
    Ok(pending)
}

/// Applies `edit` to the rules, and waits until every live broker applies the result.
fn change<T>(
    client: &mut Client,
    edit: impl Fn(&mut Vec<Rule>) -> Result<T, AdminError>,
) -> Result<(T, Applied), AdminError> {
    let (old, new, result) = shared_setting::edit(client, RULES_SETTING, |client| {
        let old = configured(client)?;
        let mut rules = old.as_slice().to_vec();
        let result = edit(&mut rules)?;
        let new = Rules::new(rules)?;
        Ok((new.to_string(), (old, new, result)))
    })?;
    let is_applied = |active: &str| active.parse().is_ok_and(|it| has_change(&it, &old, &new));
    let pending = await_rules(client, &is_applied)?;
    let warnings = producer_warnings(&old, &new);
    Ok((result, Applied { pending, warnings }))
}

/// Whether `active` has the change from `old` to `new`, perhaps beside later ones.
fn has_change(active: &Rules, old: &Rules, new: &Rules) -> bool {
    let [active, old, new] = [active, old, new].map(Rules::as_slice);
    let changed = (old.iter().chain(new)).filter(|it| old.contains(it) != new.contains(it));
    let mut changed = changed.peekable();
    active == new
        || changed.peek().is_some() && changed.all(|it| active.contains(it) == new.contains(it))
}

/// One warning for each set of keys that Kafka producers must send to another topic.
fn producer_warnings(old: &Rules, new: &Rules) -> Vec<String> {
    let warning = |pair: [Option<&Rule>; 2]| {
        let [from, to] = pair.map(|rule| rule.map_or(MESSAGES_TOPIC, |it| it.topic()));
        if from == to || !old.stores_in(from) || !new.stores_in(to) {
            return None;
        }
        let filter = match pair {
            [Some(a), Some(b)] if a.covers(b.filter()) => b.filter().to_owned(),
            [Some(a), Some(b)] if !b.covers(a.filter()) => {
                format!("both {} and {}", a.filter(), b.filter())
            }
            [a, b] => a.or(b)?.filter().to_owned(),
        };
        Some(format!(
            "Kafka producers must now send keys that match {filter} to {to}. MQTT subscribers do \
             not get new records with such keys from {from}."
        ))
    };
    let pairs = old.transitions(new).into_iter();
    pairs.filter_map(warning).collect()
}

/// Adds `rule` to `rules`, in place of one with its filter. Returns its position, from 1.
fn insert(rules: &mut Vec<Rule>, rule: &Rule, position: Option<u16>) -> usize {
    let broader = rules.iter().position(|it| it.covers(rule.filter()));
    rules.retain(|it| it.filter() != rule.filter());
    let at = position
        .map(|it| usize::from(it).saturating_sub(1))
        .or(broader);
    let at = at.unwrap_or(usize::MAX).min(rules.len());
    rules.insert(at, rule.clone());
    at + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_warns_only_of_the_keys_that_move_to_another_topic() {
        for (old, new, expected) in [
            ("", "a/# -> a", &["a/# to a."][..]),
            ("a/# -> a,b -> b", "b -> b", &["a/# to mqtt.messages."]),
            ("a/# -> a", "a/b -> b,a/# -> a", &["a/b to b."]),
            ("a/b -> b,a/# -> a", "a/# -> a", &["a/b to a."]),
            (
                "a/+ -> a,+/b -> b",
                "+/b -> b,a/+ -> a",
                &["both a/+ and +/b to b."],
            ),
            ("a/# -> a", "a/# -> a hash 2,k <- t", &[]),
        ] {
            let warnings = producer_warnings(&old.parse().expect(old), &new.parse().expect(new));
            assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
            for (warning, part) in warnings.iter().zip(expected) {
                assert!(warning.contains(&format!("match {part}")), "{warning}");
            }
        }
    }

    #[test]
    fn a_rule_replaces_its_filter_or_precedes_the_first_broader_rule() {
        for (rule, position, expected) in [
            ("c -> x", None, "a/# -> a,b/# -> b,c -> x"),
            ("b/1 -> x", None, "a/# -> a,b/1 -> x,b/# -> b"),
            ("a/# -> x", None, "a/# -> x,b/# -> b"),
            ("b/# -> x", Some(1), "b/# -> x,a/# -> a"),
            ("a/# -> x", Some(9), "b/# -> b,a/# -> x"),
        ] {
            let parse = |text: &str| text.parse::<Rule>().expect(text);
            let mut rules = vec![parse("a/# -> a"), parse("b/# -> b")];
            insert(&mut rules, &parse(rule), position);
            assert_eq!(Rules::new(rules), expected.parse(), "{rule}");
        }
    }
}
