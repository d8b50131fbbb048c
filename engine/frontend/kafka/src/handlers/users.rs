//! DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554).

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_metadata::{CredentialChange, USER_NAME_BYTES_MAX, Users};
use highwater_protocol_admin::{EXPECTED_VALUE_TAG, GRACE_PERIOD_TAG, PRESENT_SALT_TAG};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use highwater_protocol_kafka::message::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use highwater_protocol_kafka::message::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use highwater_protocol_kafka::message::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use highwater_sasl::{Credential, ImportedHash, ImportedScheme, ScramHash};
use highwater_types::is_padded;

use super::topics::{ApiError, Occurrence, count_occurrences, error_fields, text};
use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode};

/// Handles DescribeUserScramCredentials: mechanisms and iteration counts and salts, never a key.
pub(crate) async fn describe(
    frontend: &Arc<KafkaFrontend>,
    _context: &Context<'_>,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let users = frontend.security.users();
    let mut names: Vec<StrBytes> = request
        .users
        .into_iter()
        .flatten()
        .map(|it| it.name)
        .collect();
    if names.is_empty() {
        names.extend(users.names().map(|name| text(name)));
    }
    let results = count_occurrences(names.iter())
        .into_iter()
        .map(|(name, times)| {
            let infos = users.credentials(&name).map(|credential| {
                // No SCRAM credential has 0 iterations, so that marks an imported password.
                let iterations = if credential.is_imported() {
                    0
                } else {
                    credential.iterations()
                };
                let salt = (!credential.is_imported()).then(|| credential.salt().to_vec());
                CredentialInfo::default()
                    .with_mechanism(credential.hash() as i8)
                    .with_iterations(iterations.cast_signed())
                    .with_unknown_tagged_fields(
                        salt.map(|it| (PRESENT_SALT_TAG, it.into()))
                            .into_iter()
                            .collect(),
                    )
            });
            let infos: Vec<CredentialInfo> = infos.collect();
            let result = DescribeUserScramCredentialsResult::default().with_user(name);
            let (code, message) = error_fields(Err(match times {
                Occurrence::Repeated => repeated_user(),
                Occurrence::Once if infos.is_empty() => not_found(),
                Occurrence::Once => return result.with_credential_infos(infos),
            }));
            result.with_error_code(code).with_error_message(message)
        });
    DescribeUserScramCredentialsResponse::default().with_results(results.collect())
}

/// The response in which the request and every user have `error`.
pub(crate) fn describe_error(
    request: &DescribeUserScramCredentialsRequest,
    error: ResponseError,
) -> DescribeUserScramCredentialsResponse {
    let result = DescribeUserScramCredentialsResult::default().with_error_code(error.code());
    let count = request.users.as_ref().map_or(0, Vec::len);
    DescribeUserScramCredentialsResponse::default()
        .with_error_code(error.code())
        .with_results(vec![result; count])
}

/// The value of [`GRACE_PERIOD_TAG`], if the request has it.
pub(crate) fn grace_period_ms(request: &AlterUserScramCredentialsRequest) -> Option<u64> {
    let tagged = request.unknown_tagged_fields.get(&GRACE_PERIOD_TAG);
    tagged
        .and_then(|it| it[..].try_into().ok())
        .map(u64::from_be_bytes)
}

/// Handles AlterUserScramCredentials on the controller. As in Kafka, a request may change one
/// credential of each user, unless it has [`GRACE_PERIOD_TAG`]. Responds when all live brokers have
/// applied the changes.
pub(crate) async fn alter(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let broker = &frontend.broker;
    let (grace_ms, users) = (grace_period_ms(&request), frontend.security.users());
    let deletions = request
        .deletions
        .iter()
        .map(|it| (&it.name, deletion(&it.name, it.mechanism)));
    let upsertions = request
        .upsertions
        .iter()
        .map(|it| (&it.name, upsertion(it, &users)));
    let mut changes = BTreeMap::<_, Result<Vec<CredentialChange>, _>>::new();
    for (name, change) in deletions.chain(upsertions) {
        let own = match changes.remove(name) {
            None => change.map(|it| vec![it]),
            Some(_) if grace_ms.is_none() => Err(repeated_user()),
            Some(earlier) => earlier.and_then(|earlier| with_mechanism(earlier, change?)),
        };
        changes.insert(name, own);
    }
    let valid: Vec<CredentialChange> = changes.values().flatten().flatten().cloned().collect();
    let expected = request.unknown_tagged_fields.get(&EXPECTED_VALUE_TAG);
    let applied = broker.metadata().change_credentials_if(
        &valid,
        grace_ms.unwrap_or(0),
        context.access.identity,
        expected.map(|field| field.starts_with(&[1])),
    );
    let mut applied = match applied.await {
        Ok(applied) => applied.into_iter(),
        Err(error) => return alter_error(&request, &(error.wire(), error.to_string())),
    };
    broker.await_propagation().await;
    alter_response(changes.into_iter().map(|(name, own)| {
        let count = own.map(|own| applied.by_ref().take(own.len()).filter(|it| *it).count());
        (
            name.clone(),
            count.and_then(|it| (it > 0).then_some(()).ok_or_else(not_found)),
        )
    }))
}

/// Adds `change` to the `earlier` changes of its user, which must be for other mechanisms.
fn with_mechanism(
    mut earlier: Vec<CredentialChange>,
    change: CredentialChange,
) -> Result<Vec<CredentialChange>, ApiError> {
    if earlier.iter().any(|it| it.hash == change.hash) {
        return Err(repeated_user());
    }
    earlier.push(change);
    Ok(earlier)
}

/// The response in which every user has `error`.
pub(crate) fn alter_error(
    request: &AlterUserScramCredentialsRequest,
    error: &ApiError,
) -> AlterUserScramCredentialsResponse {
    let deleted = request.deletions.iter().map(|it| &it.name);
    let names = count_occurrences(deleted.chain(request.upsertions.iter().map(|it| &it.name)));
    alter_response(names.into_keys().map(|name| (name, Err(error.clone()))))
}

fn alter_response(
    results: impl Iterator<Item = (StrBytes, Result<(), ApiError>)>,
) -> AlterUserScramCredentialsResponse {
    let results = results.map(|(name, result)| {
        let (code, message) = error_fields(result);
        AlterUserScramCredentialsResult::default()
            .with_user(name)
            .with_error_code(code)
            .with_error_message(message)
    });
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

fn deletion(name: &str, mechanism: i8) -> Result<CredentialChange, ApiError> {
    if !(1..=USER_NAME_BYTES_MAX).contains(&name.len()) {
        let why = format!("A user name must have 1 to {USER_NAME_BYTES_MAX} bytes.");
        return Err((ResponseError::UnacceptableCredential, why));
    }
    let why = || format!("Unknown SCRAM mechanism {mechanism}.");
    let hash = ScramHash::from_code(mechanism);
    Ok(CredentialChange {
        user: name.into(),
        hash: hash.ok_or_else(|| (ResponseError::UnsupportedSaslMechanism, why()))?,
        credential: None,
    })
}

fn upsertion(
    asked: &ScramCredentialUpsertion,
    users: &Users,
) -> Result<CredentialChange, ApiError> {
    let imported = ImportedScheme::from_code(asked.mechanism);
    let mechanism = imported.map_or(asked.mechanism, |_| ScramHash::Sha512 as i8);
    let mut change = deletion(&asked.name, mechanism)?;
    let (salted, iterations) = (&asked.salted_password, asked.iterations.cast_unsigned());
    if is_padded(&asked.name) && !users.contains(&asked.name) {
        let why = "A user name must not start or end with a space.".to_owned();
        return Err((ResponseError::UnacceptableCredential, why));
    }
    if let Some(present) = users.credential(&asked.name, change.hash)
        && let Some(salted) = asked.unknown_tagged_fields.get(&PRESENT_SALT_TAG)
        && is_salted_password(present, salted, iterations)
    {
        change.credential = Some(present.clone());
        return Ok(change);
    }
    let credential = match imported {
        Some(scheme) => Credential::from_imported(&ImportedHash {
            scheme,
            iterations,
            salt: asked.salt.to_vec(),
            digest: salted.to_vec(),
        }),
        None => Credential::from_salted_password(change.hash, salted, &asked.salt, iterations),
    };
    let credential =
        credential.map_err(|it| (ResponseError::UnacceptableCredential, it.to_string()));
    change.credential = Some(credential?);
    Ok(change)
}

/// Whether `salted`, which was made with the salt of `present` and `iterations`, gives that credential.
pub(crate) fn is_salted_password(present: &Credential, salted: &[u8], iterations: u32) -> bool {
    Credential::from_salted_password(present.hash(), salted, present.salt(), iterations)
        .is_ok_and(|it| it == *present)
}

fn repeated_user() -> ApiError {
    let why = "A request may name each user only once.";
    (ResponseError::DuplicateResource, why.to_owned())
}

fn not_found() -> ApiError {
    let why = "The user does not exist, or has no such credential.";
    (ResponseError::ResourceNotFound, why.to_owned())
}
