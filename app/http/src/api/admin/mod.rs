//! `/api/admin/`: runs the command line's operations for the user of a request.
//!
//! ```text
//!  operation -> Client (blocking, on its own thread) -> API thread -> Kafka front end
//! ```
//! The front end applies the ACLs, validates and writes the audit log, as for any other client. An
//! operation that changes anything must be a POST, which is what `console.mode` restricts.

mod clients;
mod groups;
mod links;
mod mqtt;
mod rebalance;
mod security;
mod topics;

use std::collections::BTreeMap;
use std::fmt::Display;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use axum::{Json, Router};
use highwater_client::admin::AdminError;
use highwater_client::admin::loss::{self, Change};
use highwater_client::kafka::{Client, ClientError, ConfigResource};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{ApiError, AppState, User, blocking};

/// The result of an operation, which is serialized on its thread.
type Outcome = Result<Response, ApiError>;

/// The input or the result of an operation that has none.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Empty {}

/// The input of a deletion. An unknown field such as `dry_run` must not be ignored.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Named {
    name: String,
}

pub(crate) fn routes() -> Router<AppState> {
    let routes = [
        ("topics/create", change(topics::create)),
        ("topics/alter", change(topics::alter)),
        ("topics/delete", change(topics::delete)),
        ("groups/reset-plan", read(groups::plan_reset)),
        ("groups/retrying", read(groups::retrying)),
        ("groups/dead-letters", read(groups::dead_letters)),
        ("groups/reset", change(groups::reset)),
        ("groups/delete", change(groups::delete)),
        ("clients", read(clients::list)),
        ("clients/disconnect", change(clients::disconnect)),
        ("sessions/delete", change(clients::delete_session)),
        ("users", read(security::users)),
        ("users/set", change(security::set_user)),
        ("users/delete", change(security::delete_user)),
        ("acls", read(security::acls)),
        ("acls/create", change(security::create_acls)),
        ("acls/delete", change(security::delete_acl)),
        ("quotas", read(security::quotas)),
        ("quotas/set", change(security::set_quotas)),
        ("rules", read(mqtt::rules)),
        ("rules/set", change(mqtt::set_rule)),
        ("rules/delete", change(mqtt::delete_rule)),
        ("bridges", get(mqtt::bridges)),
        ("bridges/set", change(mqtt::set_bridge)),
        ("bridges/delete", change(mqtt::delete_bridge)),
        ("links", read(links::list)),
        ("sites", read(links::sites)),
        ("rebalance", read(rebalance::status)),
        ("rebalance/plan", read(rebalance::plan)),
        ("rebalance/start", change(rebalance::start)),
        ("rebalance/cancel", change(rebalance::cancel)),
    ];
    routes
        .into_iter()
        .fold(Router::new(), |router, (path, handler)| {
            router.route(&format!("/api/admin/{path}"), handler)
        })
}

/// A GET whose input is the query string.
fn read<T: DeserializeOwned + Send + 'static>(
    operation: fn(&mut Client, T) -> Outcome,
) -> MethodRouter<AppState> {
    get(move |State(state), user, Query(input)| {
        run(
            state,
            user,
            Box::new(move |client| operation(client, input)),
        )
    })
}

/// A POST whose input is the body.
fn change<T: DeserializeOwned + Send + 'static>(
    operation: fn(&mut Client, T) -> Outcome,
) -> MethodRouter<AppState> {
    post(move |State(state), user, Json(input)| {
        run(
            state,
            user,
            Box::new(move |client| operation(client, input)),
        )
    })
}

async fn run(
    state: AppState,
    User(who): User,
    operation: Box<dyn FnOnce(&mut Client) -> Outcome + Send>,
) -> Outcome {
    blocking::spawn(&state, who, Box::new(|mut client| operation(&mut client)))?.await
}

/// The response to a dry run of `changes` to the settings of `topic`, or else of all brokers.
fn losses(client: &mut Client, topic: Option<&str>, changes: &[Change]) -> Outcome {
    let owner = topic.map_or(ConfigResource::AllBrokers, ConfigResource::Topic);
    client.validate_configs(owner, changes)?;
    respond_with_field("losses", loss::of_settings(client, topic, changes))
}

fn respond(body: impl Serialize) -> Outcome {
    Ok(Json(body).into_response())
}

/// Responds with an object that has only the field `name`.
fn respond_with_field(name: &str, value: impl Serialize) -> Outcome {
    respond(BTreeMap::from([(name, value)]))
}

fn done() -> Outcome {
    respond(Empty {})
}

fn invalid(why: impl Display) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, why.to_string())
}

fn conflict(why: impl Display) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, why.to_string())
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        if error.is_unreachable() {
            let message = "A broker that this request needs did not respond, so a change may or \
                           may not have been made. Check the state of the brokers.";
            return Self::new(StatusCode::GATEWAY_TIMEOUT, message);
        }
        let status = if error.is_denied() {
            StatusCode::FORBIDDEN
        } else if error.is_conflict() {
            StatusCode::CONFLICT
        } else if error.is_unknown_topic() {
            StatusCode::NOT_FOUND
        } else if error.may_have_written() {
            StatusCode::GATEWAY_TIMEOUT
        } else if error.is_retriable() {
            StatusCode::SERVICE_UNAVAILABLE
        } else {
            StatusCode::BAD_REQUEST
        };
        let mut response = Self::new(status, error.to_string());
        response.code = error.is_security_disabled().then_some("security_disabled");
        response
    }
}

impl From<AdminError> for ApiError {
    fn from(error: AdminError) -> Self {
        let status = match error {
            AdminError::Client(error) => return error.into(),
            AdminError::Rule(_) | AdminError::Bridge(_) | AdminError::BridgeDenied { .. } => {
                StatusCode::BAD_REQUEST
            }
            AdminError::UnknownRule(_) => StatusCode::NOT_FOUND,
            AdminError::RulesNotApplied(_) => StatusCode::GATEWAY_TIMEOUT,
            AdminError::GroupNotEmpty { .. }
            | AdminError::Changed { .. }
            | AdminError::BridgeExists(_)
            | AdminError::BridgeNotBlocked(_)
            | AdminError::UnknownBridge(_) => StatusCode::CONFLICT,
        };
        Self::new(status, error.to_string())
    }
}
