//! The requests that only Highwater serves: see [`AdminCall`].

use highwater_metadata::acl::Operation;
use highwater_protocol_peer::{
    AccessQuery, AdminCall, MappingStatus, PeerRejection, Reply, SessionDescription,
};
use highwater_types::Offset;
use kafka_protocol::error::ResponseError;

use super::{Client, ClientError, Right};

impl Client {
    /// The mapping rules as the broker at `addr` knows them, or any broker.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn mapping(&mut self, addr: Option<&str>) -> Result<MappingStatus, ClientError> {
        let call = AdminCall::DescribeMapping;
        self.call_admin(addr, &call, "read the mapping rules", |reply| match reply {
            Reply::Mapping(status) => Some(status),
            _ => None,
        })
    }

    /// The next stored sessions of the cluster after the client id `after`; none after the last.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn sessions(&mut self, after: &str) -> Result<Vec<SessionDescription>, ClientError> {
        let after = after.to_owned();
        let call = AdminCall::ListSessions { after };
        self.call_admin(None, &call, "list the sessions", descriptions)
    }

    /// The stored session of `client_id`, if there is one.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn session(&mut self, client_id: &str) -> Result<Option<SessionDescription>, ClientError> {
        let call = AdminCall::DescribeSession(client_id.to_owned());
        let what = format!("describe session {client_id:?}");
        Ok(self.call_admin(None, &call, &what, descriptions)?.pop())
    }

    /// Deletes the stored session of `client_id`. Returns whether the last attempt found one.
    ///
    /// # Errors
    /// See [`ClientError`]; the session may be deleted all the same.
    pub fn delete_session(&mut self, client_id: &str) -> Result<bool, ClientError> {
        let call = AdminCall::DeleteSession(client_id.to_owned());
        let what = format!("delete session {client_id:?}");
        self.call_admin(None, &call, &what, |reply| match reply {
            Reply::SessionDeleted(is_deleted) => Some(is_deleted),
            _ => None,
        })
    }

    /// Moves the copy of retained messages to `before` if it fails at an earlier offset, which is
    /// returned.
    ///
    /// # Errors
    /// See [`ClientError`]; the records may be skipped all the same.
    pub fn skip_retained(
        &mut self,
        topic: &str,
        partition: u32,
        before: Offset,
    ) -> Result<Option<Offset>, ClientError> {
        let what = format!("skip retained messages of {topic}-{partition}");
        let call = AdminCall::SkipRetained {
            topic: topic.to_owned(),
            partition,
            before,
        };
        self.call_admin(None, &call, &what, |reply| match reply {
            Reply::Offsets(skipped) => Some(skipped.first().copied()),
            _ => None,
        })
    }

    /// Whether a broker would allow `query`, and the ACL or setting that decides.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn authorize(&mut self, query: AccessQuery) -> Result<(bool, String), ClientError> {
        let call = AdminCall::Authorize(query);
        self.call_admin(None, &call, "test the ACLs", |reply| match reply {
            Reply::Authorization { is_allowed, reason } => Some((is_allowed, reason)),
            _ => None,
        })
    }

    /// Sends `call`, and retries while the broker reports a transient failure.
    fn call_admin<T>(
        &mut self,
        addr: Option<&str>,
        call: &AdminCall,
        what: &str,
        expected: impl Fn(Reply) -> Option<T>,
    ) -> Result<T, ClientError> {
        let (addr, reply) = self.retry(|client| {
            let addr = addr.map_or_else(|| client.first_reachable(), |it| Ok(it.to_owned()))?;
            match client.connection(&addr)?.call_admin(call) {
                Ok(Reply::Rejected(PeerRejection::Unavailable(why))) => {
                    Err(ClientError::Unavailable {
                        what: what.to_owned(),
                        why,
                    })
                }
                Ok(Reply::Rejected(PeerRejection::Impossible(why))) => Err(ClientError::Rejected {
                    what: what.to_owned(),
                    code: ResponseError::InvalidRequest.code(),
                    message: Some(why),
                }),
                Ok(Reply::Denied(code))
                    if let Some(operation) = Operation::from_code(code.cast_signed()) =>
                {
                    let error = ClientError::Rejected {
                        what: what.to_owned(),
                        code: ResponseError::ClusterAuthorizationFailed.code(),
                        message: None,
                    };
                    Err(client.needs(Right::Cluster(operation.name()), error))
                }
                Ok(reply) => Ok((addr, reply)),
                Err(error) => {
                    client.connections.remove(&addr);
                    Err(error)
                }
            }
        })?;
        let why = format!("an unexpected response to the request to {what}");
        expected(reply).ok_or(ClientError::Malformed { addr, why })
    }
}

fn descriptions(reply: Reply) -> Option<Vec<SessionDescription>> {
    match reply {
        Reply::SessionDescriptions(sessions) => Some(sessions),
        _ => None,
    }
}
