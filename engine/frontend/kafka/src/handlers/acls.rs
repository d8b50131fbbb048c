//! DescribeAcls, CreateAcls and DeleteAcls. Source: KIP-140, KIP-290.

use std::sync::Arc;

use highwater_metadata::acl::{
    Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType, cidr_block,
};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::create_acls_request::AclCreation;
use highwater_protocol_kafka::message::messages::create_acls_response::AclCreationResult;
use highwater_protocol_kafka::message::messages::delete_acls_request::DeleteAclsFilter;
use highwater_protocol_kafka::message::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use highwater_protocol_kafka::message::messages::describe_acls_response::{
    AclDescription, DescribeAclsResource,
};
use highwater_protocol_kafka::message::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};
use highwater_types::ClusterLevel;

use super::topics::{ApiError, error_fields, text};
use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode};

/// The codes that only filters use.
const ANY: i8 = 1;
const MATCH: i8 = 2;

/// Handles DescribeAcls from this broker's metadata.
pub(crate) async fn describe(
    frontend: &Arc<KafkaFrontend>,
    _context: &Context<'_>,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let asked = DeleteAclsFilter::default()
        .with_resource_type_filter(request.resource_type_filter)
        .with_resource_name_filter(request.resource_name_filter)
        .with_pattern_type_filter(request.pattern_type_filter)
        .with_principal_filter(request.principal_filter)
        .with_host_filter(request.host_filter)
        .with_operation(request.operation)
        .with_permission_type(request.permission_type);
    let filter = match require_authorizer(frontend).and_then(|()| filter(&asked)) {
        Ok(filter) => filter,
        Err(error) => return describe_error(error),
    };
    let state = frontend.broker.metadata().state();
    let mut acls = Vec::from_iter(state.acls().iter().filter(|acl| filter.matches(acl)));
    acls.sort();
    let describe = |acl: &&Arc<Acl>| {
        AclDescription::default()
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation as i8)
            .with_permission_type(acl.permission as i8)
    };
    let resources = acls.chunk_by(|one, next| {
        (one.resource_type, &one.name, one.pattern)
            == (next.resource_type, &next.name, next.pattern)
    });
    let resources = resources.map(|acls| {
        DescribeAclsResource::default()
            .with_resource_type(acls[0].resource_type as i8)
            .with_resource_name(text(&acls[0].name))
            .with_pattern_type(acls[0].pattern as i8)
            .with_acls(acls.iter().map(describe).collect())
    });
    DescribeAclsResponse::default().with_resources(resources.collect())
}

/// The response to a DescribeAcls request that failed.
fn describe_error(error: ApiError) -> DescribeAclsResponse {
    let (code, message) = error_fields(Err(error));
    DescribeAclsResponse::default()
        .with_error_code(code)
        .with_error_message(message)
}

/// Handles CreateAcls on the controller. Responds when all live brokers enforce the ACLs.
pub(crate) async fn create(
    frontend: &Arc<KafkaFrontend>,
    _context: &Context<'_>,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    if let Err(error) = require_authorizer(frontend) {
        return create_error(&request, &error);
    }
    let checked = |asked| {
        let acl = acl(asked)?;
        check_host(&acl.host)?;
        if acl.resource_type == ResourceType::Subject
            && frontend.broker.level() < ClusterLevel::SCHEMAS
        {
            let why = "An ACL on a subject needs cluster level 3: see `highwater cluster upgrade`.";
            return Err((ResponseError::InvalidRequest, why.to_owned()));
        }
        Ok(acl)
    };
    let acls: Vec<Result<_, ApiError>> = request.creations.iter().map(checked).collect();
    let valid: Vec<Arc<Acl>> = acls.iter().flatten().cloned().collect();
    let committed = frontend.broker.metadata().create_acls(&valid).await;
    frontend.broker.await_propagation().await;
    let committed = committed.map_err(|error| (error.wire(), error.to_string()));
    create_response(acls.into_iter().map(|acl| acl.and(committed.clone())))
}

/// Validates the host of a new ACL. A stored ACL may have any host.
fn check_host(host: &str) -> Result<(), ApiError> {
    if host.is_empty() || host.contains('/') && cidr_block(host).is_none() {
        let why = "the host must be an IP address, a CIDR block or *";
        return Err((ResponseError::InvalidRequest, why.to_owned()));
    }
    Ok(())
}

/// The response in which every creation has `error`.
pub(crate) fn create_error(request: &CreateAclsRequest, error: &ApiError) -> CreateAclsResponse {
    create_response(request.creations.iter().map(|_| Err(error.clone())))
}

fn create_response(results: impl Iterator<Item = Result<(), ApiError>>) -> CreateAclsResponse {
    let results = results.map(error_fields).map(|(code, message)| {
        AclCreationResult::default()
            .with_error_code(code)
            .with_error_message(message)
    });
    CreateAclsResponse::default().with_results(results.collect())
}

/// Handles DeleteAcls on the controller. Responds when no live broker applies the ACLs any more.
pub(crate) async fn delete(
    frontend: &Arc<KafkaFrontend>,
    _context: &Context<'_>,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    if let Err(error) = require_authorizer(frontend) {
        return delete_error(&request, &error);
    }
    let filters: Vec<_> = request.filters.iter().map(filter).collect();
    let valid: Vec<AclFilter> = filters.iter().flatten().cloned().collect();
    let mut deleted = match frontend.broker.metadata().delete_acls(&valid).await {
        Ok(deleted) => deleted.into_iter(),
        Err(error) => return delete_error(&request, &(error.wire(), error.to_string())),
    };
    frontend.broker.await_propagation().await;
    let results = filters.into_iter().map(|filter| match filter {
        Ok(_) => {
            let acls = deleted.next().expect("each filter has a result");
            DeleteAclsFilterResult::default()
                .with_error_message(None)
                .with_matching_acls(acls.iter().map(matching).collect())
        }
        Err(error) => filter_error(error),
    });
    DeleteAclsResponse::default().with_filter_results(results.collect())
}

/// The response in which every filter has `error`.
pub(crate) fn delete_error(request: &DeleteAclsRequest, error: &ApiError) -> DeleteAclsResponse {
    let results = request.filters.iter().map(|_| filter_error(error.clone()));
    DeleteAclsResponse::default().with_filter_results(results.collect())
}

fn filter_error(error: ApiError) -> DeleteAclsFilterResult {
    let (code, message) = error_fields(Err(error));
    DeleteAclsFilterResult::default()
        .with_error_code(code)
        .with_error_message(message)
}

fn matching(acl: &Arc<Acl>) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type as i8)
        .with_resource_name(text(&acl.name))
        .with_pattern_type(acl.pattern as i8)
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation as i8)
        .with_permission_type(acl.permission as i8)
}

/// ACLs that are stored but not enforced would mislead, so they need the authorizer.
fn require_authorizer(frontend: &KafkaFrontend) -> Result<(), ApiError> {
    if !frontend.security.settings().has_authorizer {
        let why = "Authorization is off: start the brokers with authorizer.enable=true.";
        return Err((ResponseError::SecurityDisabled, why.to_owned()));
    }
    Ok(())
}

/// Validates one entry of CreateAcls.
pub(crate) fn acl(asked: &AclCreation) -> Result<Arc<Acl>, ApiError> {
    let acl = Acl {
        resource_type: known(
            asked.resource_type,
            ResourceType::from_code,
            "resource type",
        )?,
        name: asked.resource_name.to_string(),
        pattern: known(
            asked.resource_pattern_type,
            PatternType::from_code,
            "pattern type",
        )?,
        principal: asked.principal.to_string(),
        host: asked.host.to_string(),
        operation: known(asked.operation, Operation::from_code, "operation")?,
        permission: known(
            asked.permission_type,
            Permission::from_code,
            "permission type",
        )?,
    };
    let user = acl.principal.split_once(':').map_or("", |(_, user)| user);
    if [&acl.name, &acl.principal, user, &acl.host]
        .into_iter()
        .any(highwater_types::is_padded)
    {
        let why = "A resource name, a user name or a host must not start or end with a space.";
        return Err((ResponseError::InvalidRequest, why.to_owned()));
    }
    let checked = acl.check().map(|()| Arc::new(acl));
    checked.map_err(|error| (ResponseError::InvalidRequest, error.to_string()))
}

/// Validates one entry of DeleteAcls.
pub(crate) fn filter(asked: &DeleteAclsFilter) -> Result<AclFilter, ApiError> {
    fn or_any<T>(code: i8, parse: fn(i8) -> Option<T>, what: &str) -> Result<Option<T>, ApiError> {
        (code != ANY).then(|| known(code, parse, what)).transpose()
    }
    let owned = |text: &Option<StrBytes>| text.as_ref().map(ToString::to_string);
    Ok(AclFilter {
        resource_type: or_any(
            asked.resource_type_filter,
            ResourceType::from_code,
            "resource type",
        )?,
        name: owned(&asked.resource_name_filter),
        pattern: match asked.pattern_type_filter {
            ANY => PatternFilter::Any,
            MATCH => PatternFilter::Match,
            code => PatternFilter::Only(known(code, PatternType::from_code, "pattern type")?),
        },
        principal: owned(&asked.principal_filter),
        host: owned(&asked.host_filter),
        operation: or_any(asked.operation, Operation::from_code, "operation")?,
        permission: or_any(
            asked.permission_type,
            Permission::from_code,
            "permission type",
        )?,
    })
}

fn known<T>(code: i8, parse: fn(i8) -> Option<T>, what: &str) -> Result<T, ApiError> {
    parse(code).ok_or_else(|| {
        (
            ResponseError::InvalidRequest,
            format!("Invalid {what} {code}."),
        )
    })
}
