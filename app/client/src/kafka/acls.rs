//! The requests that describe, create and delete ACLs (KIP-140, KIP-290).

use highwater_metadata::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use kafka_protocol::protocol::StrBytes;

use super::{Client, ClientError, Right};

const ACLS_MAX: i16 = 3;

/// The code that matches every resource type, pattern type, operation or permission in a filter.
const ANY: i8 = 1;

impl Client {
    /// Lists the ACLs of one resource type, or of all of Kafka's. Only Highwater accepts
    /// [`ResourceType::OWN`].
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn acls(&mut self, kind: Option<ResourceType>) -> Result<Vec<Acl>, ClientError> {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(kind.map_or(ANY, |kind| kind as i8))
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let addr = self.first_reachable()?;
        let response = self.call_at(&addr, &request, ACLS_MAX)?;
        // During a rolling upgrade, a broker that does not know the type has no such ACL.
        let invalid = kafka_protocol::error::ResponseError::InvalidRequest.code();
        if kind == Some(ResourceType::Subject) && response.error_code == invalid {
            return Ok(Vec::new());
        }
        let message = response.error_message.map(|text| text.to_string());
        self.check(
            Right::Cluster("describe"),
            "list the ACLs",
            response.error_code,
            message,
        )?;
        let acls = response.resources.into_iter().flat_map(|resource| {
            resource.acls.into_iter().map(move |entry| {
                Some(Acl {
                    resource_type: ResourceType::from_code(resource.resource_type)?,
                    name: resource.resource_name.to_string(),
                    pattern: PatternType::from_code(resource.pattern_type)?,
                    principal: entry.principal.to_string(),
                    host: entry.host.to_string(),
                    operation: Operation::from_code(entry.operation)?,
                    permission: Permission::from_code(entry.permission_type)?,
                })
            })
        });
        acls.collect::<Option<_>>().ok_or(ClientError::Malformed {
            addr,
            why: "an ACL with an unknown resource type, operation or permission".to_owned(),
        })
    }

    /// Creates `acls`, and returns the outcome of each. Creating an existing ACL succeeds.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn create_acls(
        &mut self,
        acls: &[Acl],
    ) -> Result<Vec<Result<(), ClientError>>, ClientError> {
        let creation = |acl: &Acl| {
            AclCreation::default()
                .with_resource_type(acl.resource_type as i8)
                .with_resource_name(text(&acl.name))
                .with_resource_pattern_type(acl.pattern as i8)
                .with_principal(text(&acl.principal))
                .with_host(text(&acl.host))
                .with_operation(acl.operation as i8)
                .with_permission_type(acl.permission as i8)
        };
        let request =
            CreateAclsRequest::default().with_creations(acls.iter().map(creation).collect());
        let results = self.call(&request, ACLS_MAX)?.results.into_iter();
        self.outcomes(
            "create the ACL",
            acls,
            results.map(|it| (it.error_code, it.error_message)),
        )
    }

    /// Deletes exactly `acls`, and returns the outcome of each. Deleting a missing ACL succeeds.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn delete_acls(
        &mut self,
        acls: &[Acl],
    ) -> Result<Vec<Result<(), ClientError>>, ClientError> {
        let filter = |acl: &Acl| {
            DeleteAclsFilter::default()
                .with_resource_type_filter(acl.resource_type as i8)
                .with_resource_name_filter(Some(text(&acl.name)))
                .with_pattern_type_filter(acl.pattern as i8)
                .with_principal_filter(Some(text(&acl.principal)))
                .with_host_filter(Some(text(&acl.host)))
                .with_operation(acl.operation as i8)
                .with_permission_type(acl.permission as i8)
        };
        let request = DeleteAclsRequest::default().with_filters(acls.iter().map(filter).collect());
        let results = self.call(&request, ACLS_MAX)?.filter_results.into_iter();
        let results = results.map(|result| {
            match result
                .matching_acls
                .into_iter()
                .find(|it| it.error_code != 0)
            {
                Some(failed) => (failed.error_code, failed.error_message),
                None => (result.error_code, result.error_message),
            }
        });
        self.outcomes("delete the ACL", acls, results)
    }

    fn outcomes(
        &mut self,
        what: &str,
        acls: &[Acl],
        results: impl ExactSizeIterator<Item = (i16, Option<StrBytes>)>,
    ) -> Result<Vec<Result<(), ClientError>>, ClientError> {
        if results.len() != acls.len() {
            return Err(ClientError::Malformed {
                addr: self.first_reachable()?,
                why: format!("{} results for {} ACLs", results.len(), acls.len()),
            });
        }
        let outcomes = acls.iter().zip(results).map(|(acl, (code, message))| {
            let message = message.map(|text| text.to_string());
            self.check(
                Right::Cluster("alter"),
                format!("{what} `{acl}`"),
                code,
                message,
            )
        });
        Ok(outcomes.collect())
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
