//! The requests that only Highwater serves: see [`highwater_protocol_admin`].

use bytes::Bytes;
use highwater_metadata::acl::Operation;
use highwater_protocol_admin::health::{AcknowledgeLosses, DescribeHealth, Reason, Report};
use highwater_protocol_admin::history::{
    HistoryQuery, HistoryRange, HistoryReply, PlanHistory, ReadHistory, Refusal,
};
use highwater_protocol_admin::{
    AccessQuery, CallRegistry, ClientCursor, ClientFilter, ClientPage, DeleteSession,
    DescribeDisconnect, DescribeMapping, DescribeRejected, DescribeSession, Disconnect,
    DisconnectClients, ListClients, ListSessions, MappingStatus, SessionDescription, SkipRejected,
    SkipRetained,
};
use highwater_protocol_peer::{PeerRejection, Request};
use highwater_types::{BrokerId, Offset};
use kafka_protocol::error::ResponseError;

use super::{Client, ClientError, Right};

impl Client {
    /// The mapping rules as the broker at `addr` knows them, or any broker.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn mapping(&mut self, addr: Option<&str>) -> Result<MappingStatus, ClientError> {
        let call = DescribeMapping {};
        self.call_admin(addr, &call, "read the mapping rules")
    }

    /// The health of the cluster, according to the first reachable broker.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn health(&mut self) -> Result<Report, ClientError> {
        self.call_admin(None, &DescribeHealth {}, "check the cluster's health")
    }

    /// Ends the health reasons that report what readers have lost, and returns them.
    ///
    /// # Errors
    /// See [`ClientError`]; the losses may be acknowledged all the same.
    pub fn acknowledge_losses(&mut self) -> Result<Vec<Reason>, ClientError> {
        self.call_admin(None, &AcknowledgeLosses {}, "acknowledge the losses")
    }

    /// The next stored sessions of the cluster after the session key `after`; none after the last.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn sessions(&mut self, after: &str) -> Result<Vec<SessionDescription>, ClientError> {
        let after = after.to_owned();
        let call = ListSessions { after };
        self.call_admin(None, &call, "list the sessions")
    }

    /// The stored session of `client_id`, if there is one.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn session(
        &mut self,
        client_id: &str,
        user: Option<&str>,
    ) -> Result<Option<SessionDescription>, ClientError> {
        let call = DescribeSession {
            client_id: client_id.to_owned(),
            user: user.map(str::to_owned),
        };
        let what = format!("describe session {client_id:?}");
        self.call_admin(None, &call, &what)
    }

    /// The last disconnect of `client_id` that a broker remembers.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn last_disconnect(
        &mut self,
        client_id: &str,
        user: Option<&str>,
    ) -> Result<Option<Disconnect>, ClientError> {
        let call = DescribeDisconnect {
            client_id: client_id.to_owned(),
            user: user.map(str::to_owned),
        };
        self.call_admin(None, &call, &format!("describe client {client_id:?}"))
    }

    /// Deletes the stored session of `client_id`. Returns whether the last attempt found one.
    ///
    /// # Errors
    /// See [`ClientError`]; the session may be deleted all the same.
    pub fn delete_session(
        &mut self,
        client_id: &str,
        user: Option<&str>,
    ) -> Result<bool, ClientError> {
        let call = DeleteSession {
            client_id: client_id.to_owned(),
            user: user.map(str::to_owned),
        };
        let what = format!("delete session {client_id:?}");
        self.call_admin(None, &call, &what)
    }

    /// The bridges of the broker at `addr` that wait at rejected messages, with descriptions of those.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn rejected_messages(&mut self, addr: &str) -> Result<Vec<(String, String)>, ClientError> {
        self.call_admin_once(Some(addr), &DescribeRejected {}, "describe bridges")
    }

    /// Makes the bridge `name` of the broker at `addr` drop those messages, and describes them.
    ///
    /// # Errors
    /// See [`ClientError`]; the messages may be dropped all the same.
    pub fn skip_rejected(&mut self, addr: &str, name: &str) -> Result<Option<String>, ClientError> {
        let what = format!("skip messages of bridge {name:?}");
        self.call_admin_once(Some(addr), &SkipRejected(name.to_owned()), &what)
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
        let call = SkipRetained {
            topic: topic.to_owned(),
            partition,
            before,
        };
        self.call_admin(None, &call, &what)
    }

    /// Whether a broker would allow `query`, and the ACL or setting that decides.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn authorize(&mut self, query: AccessQuery) -> Result<(bool, String), ClientError> {
        let decision = self.call_admin(None, &query, "test the ACLs")?;
        Ok((decision.is_allowed, decision.reason))
    }

    /// The page of the cluster's client connections that starts at `cursor`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn clients(
        &mut self,
        filter: ClientFilter,
        cursor: ClientCursor,
    ) -> Result<ClientPage, ClientError> {
        self.call_admin(None, &ListClients { filter, cursor }, "list the clients")
    }

    /// Closes client connections. Returns their number for each broker that responded.
    ///
    /// # Errors
    /// See [`ClientError`]; the connections may be closed all the same.
    pub fn disconnect_clients(
        &mut self,
        filter: ClientFilter,
    ) -> Result<Vec<(BrokerId, Option<u64>)>, ClientError> {
        self.call_admin(None, &DisconnectClients(filter), "disconnect clients")
    }

    /// Sends one request of the schema registry's REST API. Returns the HTTP status and the body.
    ///
    /// # Errors
    /// See [`ClientError`]; a change may be made all the same.
    pub fn call_registry(
        &mut self,
        method: &str,
        target: &str,
        body: Vec<u8>,
    ) -> Result<(u16, Bytes), ClientError> {
        let call = CallRegistry {
            method: method.to_owned(),
            target: target.to_owned(),
            body: body.into(),
            is_forwarded: false,
        };
        self.call_admin(None, &call, "call the schema registry")
    }

    /// Asks once for the offsets that hold the records of `query`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn plan_history(
        &mut self,
        query: &HistoryQuery,
    ) -> Result<Result<Vec<HistoryRange>, Refusal>, ClientError> {
        self.call_admin_once(None, &PlanHistory(query.clone()), "read the history")
    }

    /// Asks the broker at `addr`, or any, once for a page of the history.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn read_history(
        &mut self,
        addr: Option<&str>,
        request: &ReadHistory,
    ) -> Result<Result<HistoryReply, Refusal>, ClientError> {
        self.call_admin_once(addr, request, "read the history")
    }

    /// Sends `call`, and retries while the broker reports a transient failure.
    pub(super) fn call_admin<R: Request>(
        &mut self,
        addr: Option<&str>,
        call: &R,
        what: &str,
    ) -> Result<R::Response, ClientError> {
        self.retry(|client| client.call_admin_once(addr, call, what))
    }

    pub(super) fn call_admin_once<R: Request>(
        &mut self,
        addr: Option<&str>,
        call: &R,
        what: &str,
    ) -> Result<R::Response, ClientError> {
        let addr = addr.map_or_else(|| self.first_reachable(), |it| Ok(it.to_owned()))?;
        let response = match &self.in_process {
            Some(transport) => transport.call_admin(&addr, call),
            None => self.connection(&addr)?.call_admin(call),
        };
        let response = response.inspect_err(|_| drop(self.connections.remove(&addr)))?;
        response.map_err(|rejection| self.admin_error(what, rejection))
    }

    fn admin_error(&mut self, what: &str, rejection: PeerRejection) -> ClientError {
        let rejected = |error: ResponseError, message| ClientError::Rejected {
            what: what.to_owned(),
            code: error.code(),
            message,
        };
        match rejection {
            PeerRejection::Unavailable(why) => ClientError::Unavailable {
                what: what.to_owned(),
                why,
            },
            PeerRejection::Denied(code)
                if let Some(operation) = Operation::from_code(code.cast_signed()) =>
            {
                let error = rejected(ResponseError::ClusterAuthorizationFailed, None);
                self.needs(Right::Cluster(operation.name()), error)
            }
            PeerRejection::Unsupported => {
                let why = concat!(
                    "this command is from highwater ",
                    env!("CARGO_PKG_VERSION"),
                    ", and a broker runs a release that does not support its request. Use that \
                     release's command, or finish the upgrade. `highwater cluster upgrade status` \
                     shows the release of each node"
                );
                rejected(ResponseError::UnsupportedVersion, Some(why.to_owned()))
            }
            _ => rejected(ResponseError::InvalidRequest, Some(rejection.to_string())),
        }
    }
}
