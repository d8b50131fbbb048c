//! Decides what must change so that a cluster matches a file. Pure.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::admin::loss::Change;
use highwater_client::admin::{mapping, quota};
use highwater_client::kafka::NewTopic;
use highwater_metadata::acl::Acl;
use highwater_metadata::bridges::BridgeDefinition;
use highwater_metadata::mapping::{MESSAGES_TOPIC, Rules};
use highwater_metadata::quotas::{QuotaEntity, QuotaKey};
use highwater_protocol_admin::links::AddLink;
use highwater_types::{LinkDefinition, LinkDirection, Secret};

use super::declaration::{Declaration, Link, Located, Login, Named, Problem, Topic, Value};
use super::present::Present;
use super::write::link_options;
use crate::command::acl;
use crate::units::setting::to_readable;

const NO_SECRET: &str =
    "the cluster has no such secret to keep; replace {} with { file = \"PATH\" }";

/// The changes. A value of `None` removes something.
#[derive(Default)]
pub(super) struct Plan {
    /// One line for each change, which starts with `+`, `~` or `-`.
    pub(super) differences: Vec<String>,
    pub(super) warnings: Vec<Problem>,
    pub(super) settings: Vec<Located<Change>>,
    pub(super) new_topics: Vec<Located<NewTopic>>,
    pub(super) partition_counts: Named<i32>,
    pub(super) topic_settings: Named<Vec<Change>>,
    pub(super) removed_topics: Vec<String>,
    pub(super) group_settings: Named<Vec<Change>>,
    pub(super) passwords: BTreeMap<String, Option<Secret>>,
    pub(super) new_acls: Vec<Acl>,
    pub(super) removed_acls: Vec<Acl>,
    pub(super) quotas: BTreeMap<QuotaEntity, Vec<(QuotaKey, Option<f64>)>>,
    /// All rules, if they change.
    pub(super) rules: Option<Located<Rules>>,
    pub(super) bridges: Named<Option<String>>,
    pub(super) links: Vec<AddLink>,
    pub(super) removed_links: Vec<String>,
}

struct Planner<'a> {
    wanted: &'a Declaration,
    present: &'a Declaration,
    prunes: bool,
    plan: Plan,
    problems: Vec<Problem>,
}

impl Plan {
    /// With `prunes`, it removes what `wanted` lacks.
    pub(super) fn new(
        wanted: &Declaration,
        present: &Present,
        prunes: bool,
    ) -> Result<Self, Vec<Problem>> {
        let mut planner = Planner {
            wanted,
            present: &present.declaration,
            prunes,
            plan: Self::default(),
            problems: Vec::new(),
        };
        planner.plan.settings =
            planner.settings("all brokers", &wanted.settings, &planner.present.settings);
        planner.plan_rules();
        planner.plan_topics(&present.mirrored);
        planner.plan_groups();
        planner.plan_users();
        planner.plan_acls();
        planner.plan_quotas();
        planner.plan_bridges();
        planner.plan_links();
        if planner.problems.is_empty() {
            Ok(planner.plan)
        } else {
            Err(planner.problems)
        }
    }
}

impl<'a> Planner<'a> {
    fn show(&mut self, difference: String) {
        self.plan.differences.push(difference);
    }

    /// The names in `present` that must be removed.
    fn pruned<T>(&self, wanted: &Named<T>, present: &'a Named<T>) -> Vec<&'a String> {
        present
            .keys()
            .filter(|name| self.prunes && !wanted.contains_key(*name))
            .collect()
    }

    fn settings(
        &mut self,
        owner: &str,
        wanted: &Named<Value>,
        present: &'a Named<Value>,
    ) -> Vec<Located<Change>> {
        let mut changes = Vec::new();
        for (name, setting) in wanted {
            let old = present.get(name).map(|it| &it.value);
            let (text, shown) = match &setting.value {
                new if Some(new) == old => continue,
                Value::Secret(None) => {
                    self.problems
                        .extend(old.is_none().then(|| setting.with(NO_SECRET.to_owned())));
                    continue;
                }
                Value::Secret(Some(secret)) => (secret.expose(), "a new secret".to_owned()),
                Value::Plain(text) => (text, to_readable(name, text)),
            };
            self.show(match old {
                None => format!("+ {owner}: {name} = {shown}"),
                Some(Value::Plain(old)) => format!(
                    "~ {owner}: {name} = {shown}, was {}",
                    to_readable(name, old)
                ),
                Some(Value::Secret(_)) => format!("~ {owner}: {name} = {shown}"),
            });
            changes.push(setting.with((name.clone(), Some(text.clone()))));
        }
        for name in self.pruned(wanted, present) {
            self.show(format!("- {owner}: {name}"));
            changes.push((name.clone(), None).into());
        }
        changes
    }

    /// The changes of the settings of one topic or group, if there are any.
    fn alteration(
        &mut self,
        owner: &str,
        wanted: Located<&Named<Value>>,
        present: &'a Named<Value>,
    ) -> Option<Located<Vec<Change>>> {
        let changes = self.settings(owner, wanted.value, present);
        (!changes.is_empty()).then(|| wanted.with(changes.into_iter().map(|it| it.value).collect()))
    }

    fn plan_rules(&mut self) {
        let (wanted, old) = (&self.wanted.rules, &self.present.rules.value);
        let new = mapping::merged(if self.prunes { &[] } else { old }, &wanted.value);
        if new == *old {
            return;
        }
        let removed = old.iter().filter(|rule| !new.contains(rule));
        let (replaced, removed): (Vec<_>, Vec<_>) =
            removed.partition(|rule| new.iter().any(|it| it.filter() == rule.filter()));
        let count = self.plan.differences.len();
        for rule in new.iter().filter(|rule| !old.contains(rule)) {
            self.show(
                match replaced.iter().find(|it| it.filter() == rule.filter()) {
                    Some(old) => format!("~ rule {rule}, was {old}"),
                    None => format!("+ rule {rule}"),
                },
            );
        }
        removed
            .iter()
            .for_each(|rule| self.show(format!("- rule {rule}")));
        if count == self.plan.differences.len() {
            self.show("~ the order of the rules".to_owned());
        }
        match Rules::new(new) {
            Ok(rules) => self.plan.rules = Some(wanted.with(rules)),
            Err(why) => self
                .problems
                .push(wanted.with(format!("with the rules that the cluster keeps, {why}"))),
        }
    }

    fn plan_topics(&mut self, mirrored: &BTreeSet<String>) {
        for (name, topic) in &self.wanted.topics {
            match self.present.topics.get(name) {
                Some(old) => self.plan_topic(name, topic, &old.value),
                None if mirrored.contains(name) => {
                    self.problems
                        .push(topic.with(
                            "a link mirrors this topic, so it cannot be declared".to_owned(),
                        ));
                }
                None => self.plan_new_topic(name, topic),
            }
        }
        // The broker would create the topics of MQTT again.
        let rules = match &self.plan.rules {
            Some(rules) => rules.value.as_slice(),
            None => &self.present.rules.value,
        };
        let is_mapped =
            |name: &str| name == MESSAGES_TOPIC || rules.iter().any(|it| **it.topic() == *name);
        // A mirrored topic is not recognized while its leaders are down.
        let links = self
            .present
            .links
            .values()
            .map(|link| &link.value.definition);
        let is_pulled = |name: &str| {
            links
                .clone()
                .any(|it| !it.is_push() && it.selects_topic(name))
        };
        let mut removed = self.pruned(&self.wanted.topics, &self.present.topics);
        removed.retain(|name| !is_mapped(name) && !is_pulled(name));
        for name in removed {
            self.show(format!("- topic {name}"));
            self.plan.removed_topics.push(name.clone());
        }
    }

    fn plan_new_topic(&mut self, name: &str, topic: &Located<Topic>) {
        self.show(format!("+ topic {name}"));
        let configs = topic
            .value
            .settings
            .iter()
            .filter_map(|(name, it)| match &it.value {
                Value::Plain(text) => Some((name.clone(), text.clone())),
                Value::Secret(_) => None,
            });
        self.plan.new_topics.push(topic.with(NewTopic {
            name: name.to_owned(),
            partitions: topic.value.partitions,
            replicas: topic.value.replicas,
            configs: configs.collect(),
        }));
    }

    fn plan_topic(&mut self, name: &str, topic: &Located<Topic>, old: &'a Topic) {
        match topic.value.partitions.zip(old.partitions) {
            Some((new, old)) if new > old => {
                self.show(format!("~ topic {name}: {new} partitions, was {old}"));
                self.plan
                    .partition_counts
                    .insert(name.to_owned(), topic.with(new));
            }
            Some((new, old)) if new < old => {
                self.problems.push(topic.with(format!(
                    "the topic has {old} partitions, and cannot get fewer"
                )));
            }
            _ => {}
        }
        if let Some((new, old)) = topic.value.replicas.zip(old.replicas)
            && new != old
        {
            self.plan.warnings.push(topic.with(format!(
                "the topic has {old} replicas instead of {new}; `highwater cluster reassign` changes that"
            )));
        }
        let changes = self.alteration(
            &format!("topic {name}"),
            topic.with(&topic.value.settings),
            &old.settings,
        );
        self.plan
            .topic_settings
            .extend(changes.map(|it| (name.to_owned(), it)));
    }

    fn plan_groups(&mut self) {
        static NONE: Named<Value> = Named::new();
        let (wanted, present) = (&self.wanted.groups, &self.present.groups);
        for name in wanted.keys().chain(self.pruned(wanted, present)) {
            let new = wanted
                .get(name)
                .map_or((&NONE).into(), |it| it.with(&it.value));
            let old = present.get(name).map_or(&NONE, |it| &it.value);
            let changes = self.alteration(&format!("group {name}"), new, old);
            self.plan
                .group_settings
                .extend(changes.map(|it| (name.clone(), it)));
        }
    }

    fn plan_users(&mut self) {
        for (name, password) in &self.wanted.users {
            match (&password.value, self.present.users.get(name)) {
                (None, None) => self.problems.push(password.with(NO_SECRET.to_owned())),
                (Some(_), old) if old.is_none_or(|old| old.value != password.value) => {
                    self.show(old.map_or(format!("+ user {name}"), |_| {
                        format!("~ user {name}: a new password")
                    }));
                    self.plan
                        .passwords
                        .insert(name.clone(), password.value.clone());
                }
                _ => {}
            }
        }
        for name in self.pruned(&self.wanted.users, &self.present.users) {
            self.show(format!("- user {name}"));
            self.plan.passwords.insert(name.clone(), None);
        }
    }

    fn plan_acls(&mut self) {
        let (wanted, present, plan) = (&self.wanted.acls, &self.present.acls, &mut self.plan);
        plan.new_acls.extend(wanted.difference(present).cloned());
        if self.prunes {
            plan.removed_acls
                .extend(present.difference(wanted).cloned());
        }
        for (sign, acls) in [('+', &plan.new_acls), ('-', &plan.removed_acls)] {
            (plan.differences).extend(
                acls.iter()
                    .map(|it| format!("{sign} acl {}", acl::to_text(it))),
            );
        }
    }

    fn plan_quotas(&mut self) {
        let (wanted, present) = (&self.wanted.quotas, &self.present.quotas);
        for entity in BTreeSet::from_iter(wanted.keys().chain(present.keys())) {
            for key in QuotaKey::ALL {
                let [new, old] = [wanted, present].map(|all| all.get(entity)?.get(&key).copied());
                let place = format!(
                    "quota {}: {}",
                    quota::entity_texts(entity).join(" "),
                    key.name()
                );
                let shown = |value| quota::shown(key.name(), value);
                self.show(match (new, old) {
                    (Some(new), None) => format!("+ {place} = {}", shown(new)),
                    (Some(new), Some(old)) if new != old => {
                        format!("~ {place} = {}, was {}", shown(new), shown(old))
                    }
                    (None, Some(_)) if self.prunes => format!("- {place}"),
                    _ => continue,
                });
                self.plan
                    .quotas
                    .entry(entity.clone())
                    .or_default()
                    .push((key, new));
            }
        }
    }

    fn plan_bridges(&mut self) {
        let parsed = |text: &Located<String>| text.value.parse::<BridgeDefinition>().ok();
        for (name, text) in &self.wanted.bridges {
            self.show(match self.present.bridges.get(name) {
                None => format!("+ bridge {}", text.value),
                Some(old) if parsed(old) == parsed(text) => continue,
                Some(old) => format!("~ bridge {}, was {}", text.value, old.value),
            });
            self.plan
                .bridges
                .insert(name.clone(), text.with(Some(text.value.clone())));
        }
        for name in self.pruned(&self.wanted.bridges, &self.present.bridges) {
            self.show(format!("- bridge {name}"));
            self.plan.bridges.insert(name.clone(), None.into());
        }
    }

    fn plan_links(&mut self) {
        for (name, link) in &self.wanted.links {
            let old = self.present.links.get(name).map(|it| &it.value);
            match link_difference(&link.value, old) {
                Ok(None) => {}
                Ok(Some(difference)) => {
                    self.show(difference);
                    self.plan.links.push(AddLink {
                        definition: link.value.definition.clone(),
                        replaces: old.is_some(),
                    });
                }
                Err(why) => self.problems.push(link.with(why.to_owned())),
            }
        }
        for name in self.pruned(&self.wanted.links, &self.present.links) {
            self.show(format!("- link {name}"));
            self.plan.removed_links.push(name.clone());
        }
    }
}

/// The line that shows the change from `old` to `new`; `None` if there is none.
fn link_difference(new: &Link, old: Option<&Link>) -> Result<Option<String>, &'static str> {
    let name = &new.definition.name;
    let shown = |link: &Link| {
        let options = link_options(link)
            .into_iter()
            .filter(|(key, _)| *key != "client-config");
        Vec::from_iter(options.map(|(key, value)| format!("{key}={value}"))).join(" ")
    };
    let Some(old) = old else {
        return if new.login == Login::Hidden {
            Err(NO_SECRET)
        } else {
            Ok(Some(format!("+ link {name} {}", shown(new))))
        };
    };
    let prefix = |definition: &LinkDefinition| match &definition.direction {
        LinkDirection::Push { prefix, .. } => Some(prefix.clone()),
        LinkDirection::Pull { .. } => None,
    };
    let user = old
        .definition
        .login
        .sasl
        .as_ref()
        .map_or("%u", |sasl| &sasl.user);
    let has_same_options = shown(new).replace("%u", user) == shown(old);
    let is_same =
        new.definition == old.definition || new.login == Login::Hidden && has_same_options;
    if is_same && !old.has_other_destination {
        Ok(None)
    } else if prefix(&new.definition) != prefix(&old.definition) {
        Err("the direction and the prefix of a link cannot change; give it another name")
    } else if new.login == Login::Hidden {
        Err("a change of a link needs its login again; replace {} with { file = \"PATH\" }")
    } else if (old.login, new.login) == (Login::Hidden, Login::Unset) {
        Err(
            "the link uses TLS or a login. To turn both off, give it a client-config with security.protocol=PLAINTEXT",
        )
    } else if is_same {
        Ok(Some(format!(
            "~ link {name}: another cluster at its address"
        )))
    } else if has_same_options {
        Ok(Some(format!("~ link {name}: a new login")))
    } else {
        Ok(Some(format!(
            "~ link {name} {}, was {}",
            shown(new),
            shown(old)
        )))
    }
}
