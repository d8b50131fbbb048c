//! Has the brokers check a plan, finds what it would lose, and carries it out.

use std::collections::BTreeMap;

use highwater_client::admin::loss::{self, Change};
use highwater_client::admin::{bridges, mapping};
use highwater_client::kafka::{Client, ClientError, ConfigResource, NewTopic};
use highwater_metadata::acl::Permission;
use highwater_metadata::mapping::RULES_SETTING;
use highwater_protocol_admin::links::PAUSED;
use highwater_sasl::Credential;

use super::declaration::{Located, Named, Problem};
use super::plan::Plan;
use super::present::Present;
use crate::command::failure::Failure;
use crate::command::{link, output};

/// More topics or ACLs take several requests, each of which ends well within its timeout.
const REQUEST_ITEMS_MAX: usize = 500;

/// The outcome for each item of a plan.
type Outcomes = Vec<Located<Result<(), ClientError>>>;

pub(super) struct Executor<'a> {
    pub(super) client: Client,
    pub(super) plan: &'a Plan,
    pub(super) present: &'a Present,
}

impl Executor<'_> {
    /// Changes nothing. The inner error has what the brokers would reject.
    pub(super) fn validate(&mut self) -> Result<Result<(), Vec<Problem>>, ClientError> {
        let (plan, mut outcomes) = (self.plan, Outcomes::new());
        let changes = self.cluster_changes();
        if !changes.is_empty()
            && let Err(error) = self.validate_for_brokers(&changes)
        {
            // Settings may be valid only together, so a single one is checked only to find the line.
            let is_culprit = |one: &&Located<Change>| {
                self.validate_for_brokers(std::slice::from_ref(one))
                    .is_err()
            };
            outcomes.push(
                changes
                    .iter()
                    .find(is_culprit)
                    .unwrap_or(&changes[0])
                    .with(Err(error)),
            );
        }
        // The broker accepts a tiered topic only once it has the store.
        let awaits_store = plan
            .settings
            .iter()
            .any(|it| it.value.0 == "remote.storage.url");
        let is_checked = |name: &str| !(awaits_store && name == "remote.storage.enable");
        let mut new_topics = plan.new_topics.clone();
        (new_topics.iter_mut())
            .for_each(|topic| topic.value.configs.retain(|(name, _)| is_checked(name)));
        let mut topic_settings = plan.topic_settings.clone();
        (topic_settings.values_mut())
            .for_each(|changes| changes.value.retain(|(name, _)| is_checked(name)));
        outcomes.extend(self.create_topics(&new_topics, true)?);
        outcomes.extend(self.alter(&topic_settings, true)?);
        for (name, count) in &plan.partition_counts {
            outcomes.push(count.with(self.client.validate_partitions(name, count.value)));
        }
        let mut problems = Vec::new();
        for Located { at, value } in outcomes {
            match value {
                Ok(()) => {}
                Err(error) if error.is_rejection() && !error.is_denied() => {
                    problems.push(Problem {
                        at,
                        value: error.to_string(),
                    });
                }
                Err(error) => return Err(error),
            }
        }
        Ok(if problems.is_empty() {
            Ok(())
        } else {
            Err(problems)
        })
    }

    /// What the user must confirm.
    pub(super) fn losses(&mut self) -> Vec<String> {
        let changes = Vec::from_iter(self.cluster_changes().into_iter().map(|it| it.value));
        let (plan, client) = (self.plan, &mut self.client);
        let mut losses = loss::of_settings(client, None, &changes);
        for (name, changes) in &plan.topic_settings {
            losses.extend(loss::of_settings(client, Some(name), &changes.value));
        }
        for request in &plan.links {
            let (name, old) = (
                &request.definition.name,
                self.present.links.get(&request.definition.name),
            );
            losses.extend(link::add::losses(client, &request.definition, old));
            if old.is_some_and(|it| {
                it.brokers
                    .iter()
                    .any(|it| it.failure.as_deref() == Some(PAUSED))
            }) {
                losses.push(format!(
                    "Link {name:?} is paused since a restore, and may then run beside its original."
                ));
            }
        }
        for name in &plan.removed_links {
            losses.extend(loss::links::of_promotion(client, &self.present.links[name]));
            losses.extend(loss::links::of_removal(&self.present.links[name]));
        }
        if !plan.removed_topics.is_empty() {
            let count = output::count(plan.removed_topics.len() as u64, "topic");
            losses.push(format!(
                "This deletes {count} with all records: {}.",
                plan.removed_topics.join(", ")
            ));
        }
        let removals = plan
            .differences
            .iter()
            .filter(|it| it.starts_with('-'))
            .count();
        if removals > plan.removed_topics.len() {
            losses.push("This removes what the lines with - show.".to_owned());
        }
        losses
    }

    /// Adds before it removes, so that nothing loses a right that it keeps. `own_user` changes last,
    /// because that closes the connection.
    pub(super) fn execute(&mut self, own_user: Option<&str>) -> Result<(), Failure> {
        let plan = self.plan;
        if !plan.settings.is_empty() {
            let changes = Vec::from_iter(plan.settings.iter().map(|it| it.value.clone()));
            self.client
                .alter_configs(ConfigResource::AllBrokers, &changes)?;
        }
        // A new right comes after the denials that narrow it.
        let (denying, allowing): (Vec<_>, Vec<_>) = plan
            .new_acls
            .iter()
            .cloned()
            .partition(|it| it.permission == Permission::Deny);
        for acls in [denying, allowing].concat().chunks(REQUEST_ITEMS_MAX) {
            self.client
                .create_acls(acls)?
                .into_iter()
                .try_for_each(|it| it)?;
        }
        self.create_topics(&plan.new_topics, false)?
            .into_iter()
            .try_for_each(|it| it.value)?;
        self.alter(&plan.topic_settings, false)?
            .into_iter()
            .try_for_each(|it| it.value)?;
        for (name, count) in &plan.partition_counts {
            self.client.create_partitions(name, count.value)?;
        }
        for (entity, changes) in &plan.quotas {
            self.client.alter_quotas(entity, changes)?;
        }
        self.set_passwords(|name| Some(name) != own_user)?;
        self.execute_forwarding()?;
        for names in plan.removed_topics.chunks(REQUEST_ITEMS_MAX) {
            let names = Vec::from_iter(names.iter().map(String::as_str));
            self.client
                .delete_topics(&names)?
                .into_iter()
                .try_for_each(|it| it)?;
        }
        let (denying, allowing): (Vec<_>, Vec<_>) = plan
            .removed_acls
            .iter()
            .cloned()
            .partition(|it| it.permission == Permission::Deny);
        for acls in [allowing, denying].concat().chunks(REQUEST_ITEMS_MAX) {
            self.client
                .delete_acls(acls)?
                .into_iter()
                .try_for_each(|it| it)?;
        }
        Ok(self.set_passwords(|name| Some(name) == own_user)?)
    }

    /// Changes the mapping rules, the bridges and the links.
    fn execute_forwarding(&mut self) -> Result<(), Failure> {
        let (plan, client) = (self.plan, &mut self.client);
        if let Some(rules) = &plan.rules {
            let applied = mapping::replace(
                client,
                &self.present.declaration.rules.value,
                rules.value.as_slice(),
            )?;
            applied.warnings.iter().for_each(|it| output::note(it));
        }
        // A new bridge may take the client id of one that is removed.
        for (name, _) in plan.bridges.iter().filter(|(_, text)| text.value.is_none()) {
            bridges::apply(client, |client| bridges::without(client, name))?;
        }
        for text in plan.bridges.values().filter_map(|text| text.value.as_ref()) {
            bridges::apply(client, |client| bridges::with(client, text, false))?;
        }
        // A new push link keeps the backlog that retention would delete once the old one is gone.
        for request in &plan.links {
            let added = client.add_link(request)?;
            link::add::await_start(client, &request.definition, &added);
        }
        Ok(plan
            .removed_links
            .iter()
            .try_for_each(|name| client.remove_link(name))?)
    }

    fn set_passwords(&mut self, is_due: impl Fn(&str) -> bool) -> Result<(), ClientError> {
        for (name, password) in self.plan.passwords.iter().filter(|(name, _)| is_due(name)) {
            match password {
                Some(password) => self.client.set_password(
                    name,
                    password,
                    Credential::ITERATIONS_MIN as u16,
                    0,
                    None,
                )?,
                None => self.client.delete_user(name)?,
            }
        }
        Ok(())
    }

    /// The changes of the settings of all brokers, including the rules and the bridges.
    fn cluster_changes(&self) -> Vec<Located<Change>> {
        let (plan, mut changes) = (self.plan, self.plan.settings.clone());
        let rules = plan.rules.as_ref();
        changes.extend(
            rules.map(|it| it.with((RULES_SETTING.to_owned(), Some(it.value.to_string())))),
        );
        if let Some(first) = plan.bridges.values().next() {
            let present = self.present.declaration.bridges.iter();
            let mut all =
                BTreeMap::from_iter(present.map(|(name, text)| (name, Some(text.value.as_str()))));
            all.extend(
                plan.bridges
                    .iter()
                    .map(|(name, text)| (name, text.value.as_deref())),
            );
            let text = Vec::from_iter(all.into_values().flatten()).join(",");
            changes.push(first.with((bridges::SETTING.to_owned(), Some(text))));
        }
        changes
    }

    fn validate_for_brokers(&mut self, changes: &[Located<Change>]) -> Result<(), ClientError> {
        let changes = Vec::from_iter(changes.iter().map(|it| it.value.clone()));
        self.client
            .validate_configs(ConfigResource::AllBrokers, &changes)
    }

    fn create_topics(
        &mut self,
        topics: &[Located<NewTopic>],
        validate_only: bool,
    ) -> Result<Outcomes, ClientError> {
        let mut outcomes = Outcomes::new();
        for topics in topics.chunks(REQUEST_ITEMS_MAX) {
            let new = Vec::from_iter(topics.iter().map(|topic| topic.value.clone()));
            let results = self.client.create_topics(&new, validate_only)?;
            outcomes.extend(
                topics
                    .iter()
                    .zip(results)
                    .map(|(topic, result)| topic.with(result)),
            );
        }
        Ok(outcomes)
    }

    /// Changes the settings of `topics`, and those of the plan's groups.
    fn alter(
        &mut self,
        topics: &Named<Vec<Change>>,
        validate_only: bool,
    ) -> Result<Outcomes, ClientError> {
        let topics = topics
            .iter()
            .map(|(name, changes)| (ConfigResource::Topic(name), changes));
        let groups = (self.plan.group_settings.iter())
            .map(|(name, changes)| (ConfigResource::Group(name), changes));
        let all = Vec::from_iter(topics.chain(groups));
        let alterations = Vec::from_iter(
            all.iter()
                .map(|(owner, changes)| (*owner, &changes.value[..])),
        );
        let results = self.client.alter_configs_of(&alterations, validate_only)?;
        Ok(all
            .iter()
            .zip(results)
            .map(|((_, changes), result)| changes.with(result))
            .collect())
    }
}
