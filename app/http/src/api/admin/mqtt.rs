//! Mapping rules and bridges. A bridge's definition names the files with its secrets, and has none.

use axum::extract::State;
use highwater_client::admin::bridges::{self, definitions, name_of};
use highwater_client::admin::{AdminError, Expected, mapping};
use highwater_client::kafka::Client;
use highwater_metadata::mapping::{MESSAGES_TOPIC, Rule, Rules};
use serde::{Deserialize, Serialize};

use super::{Empty, Outcome, done, invalid, respond, respond_with_field, run};
use crate::{AppState, User};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SetRule {
    /// With `expose`, the prefix.
    filter: String,
    topic: String,
    #[serde(default)]
    expose: bool,
    #[serde(default)]
    hashed_levels: Vec<u32>,
    position: Option<u16>,
    /// The text that the replaced rule must have, as it is listed.
    #[serde(default)]
    expected: Expected<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteRule {
    filter: String,
    /// The text that it must have, as it is listed.
    #[serde(default)]
    expected: Expected<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SetBridge {
    definition: String,
    /// Whether to reject the name of an existing bridge.
    #[serde(default)]
    is_new: bool,
    #[serde(default)]
    dry_run: bool,
    /// The definition that the replaced bridge must have, as it is listed.
    #[serde(default)]
    expected: Expected<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteBridge {
    name: String,
    /// The definition that it must have, as it is listed.
    #[serde(default)]
    expected: Expected<String>,
}

#[derive(Serialize)]
struct RuleList<'a> {
    rules: Vec<ListedRule<'a>>,
    default_topic: &'a str,
    pending: Vec<(String, u32)>,
}

#[derive(Serialize)]
struct ListedRule<'a> {
    text: String,
    filter: &'a str,
    topic: String,
    expose: bool,
    hashed_levels: Vec<u32>,
}

#[derive(Serialize)]
struct AddedRule {
    position: usize,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct Bridge {
    name: String,
    definition: String,
    status: Option<BridgeStatus>,
}

#[derive(Serialize)]
struct BridgeStatus {
    broker: u32,
    is_connected: bool,
    failure: Option<String>,
    backlog: u64,
    is_backlog_exact: bool,
}

pub(super) fn rules(client: &mut Client, _: Empty) -> Outcome {
    let status = client.mapping(None)?;
    let rules: Rules = status.active.parse().map_err(invalid)?;
    let rules = rules.as_slice().iter().map(|it| ListedRule {
        text: it.to_string(),
        filter: it.filter(),
        topic: it.topic().to_string(),
        expose: it.exposed_as().is_some(),
        hashed_levels: Vec::from_iter(it.hashed_levels()),
    });
    let rules = Vec::from_iter(rules);
    respond(RuleList {
        rules,
        default_topic: MESSAGES_TOPIC,
        pending: status.pending,
    })
}

pub(super) fn set_rule(client: &mut Client, input: SetRule) -> Outcome {
    let rule = if input.expose {
        Rule::expose(&input.filter, &input.topic)
    } else {
        Rule::store(&input.filter, &input.topic, &input.hashed_levels)
    };
    let ((position, _), applied) = mapping::set(
        client,
        &rule.map_err(invalid)?,
        input.position,
        &input.expected,
    )?;
    respond(AddedRule {
        position,
        warnings: applied.warnings,
    })
}

pub(super) fn delete_rule(client: &mut Client, input: DeleteRule) -> Outcome {
    let applied = mapping::delete(client, &[input.filter], &input.expected)?;
    respond_with_field("warnings", applied.warnings)
}

pub(super) async fn bridges(State(state): State<AppState>, user: User) -> Outcome {
    let who = user.0.clone();
    let running = state
        .engine
        .call(|engine| async move { engine.cluster.bridges(&who).await })
        .await?;
    let list = move |client: &mut Client| {
        let bridges = definitions(client)?.into_iter().map(|text| {
            let found = running.iter().find(|(_, it)| it.name == name_of(&text));
            let status = found.map(|(broker, it)| BridgeStatus {
                broker: *broker,
                is_connected: it.is_connected,
                failure: it.failure.clone(),
                backlog: it.backlog,
                is_backlog_exact: it.is_backlog_exact,
            });
            Bridge {
                name: name_of(&text).to_owned(),
                definition: text,
                status,
            }
        });
        respond_with_field("bridges", Vec::from_iter(bridges))
    };
    run(state, user, Box::new(list)).await
}

pub(super) fn set_bridge(client: &mut Client, input: SetBridge) -> Outcome {
    let change = |client: &mut Client| {
        check_bridge(client, name_of(&input.definition), &input.expected)?;
        bridges::with(client, &input.definition, input.is_new)
    };
    if input.dry_run {
        return respond_with_field("losses", bridges::losses(client, change)?);
    }
    bridges::apply(client, change)?;
    done()
}

pub(super) fn delete_bridge(client: &mut Client, input: DeleteBridge) -> Outcome {
    bridges::apply(client, |client| {
        check_bridge(client, &input.name, &input.expected)?;
        bridges::without(client, &input.name)
    })?;
    done()
}

fn check_bridge(
    client: &mut Client,
    name: &str,
    expected: &Expected<String>,
) -> Result<(), AdminError> {
    let all = definitions(client)?;
    expected.check(
        format!("The bridge `{name}`"),
        all.iter().find(|text| name_of(text) == name),
    )
}
