//! The partitions of a large Fetch request that do not exist. They get an entry in the response and
//! no other state, so the cost of a fetch is bounded by the partitions of the cluster.

use highwater_broker::Broker;
use highwater_protocol_kafka::message::messages::{FetchRequest, FetchResponse};

use super::access::{self, ReadAccess};
use super::{FetchTarget, response};
use crate::context::Context;
use crate::error_code::ResponseError;
use crate::fetch_session::{FetchParams, Key};

/// Partitions with their errors.
#[derive(Default)]
pub(super) struct UnknownPartitions(Vec<(Key, ResponseError)>);

impl UnknownPartitions {
    /// Up to this many are treated like other partitions, because their topics may be new.
    pub(super) const SESSION_MAX: usize = 10_000;

    /// If `asked` has more unknown partitions, removes them, and makes `request` one that keeps no
    /// session and does not wait. A partition that the client may not read counts as unknown.
    pub(super) async fn take(
        broker: &Broker,
        context: &Context<'_>,
        request: &mut FetchRequest,
        asked: &mut Vec<(Key, FetchParams)>,
    ) -> Self {
        request.topics = Vec::new();
        let (catalog, mut reader) = (broker.catalog(), ReadAccess::new(broker, context.access));
        let is_checked = access::is_checked(context.access, request);
        let (mut known, mut unknown) = (Vec::new(), Vec::new());
        for chunk in asked.chunks(Self::SESSION_MAX) {
            for (key, params) in chunk {
                let target = FetchTarget::resolve(&catalog, key.clone(), *params);
                let denial = is_checked.then(|| reader.check(key, access::is_follower(request)));
                let missing = target
                    .partition
                    .as_ref()
                    .err()
                    .filter(|_| target.is_unknown());
                match denial.and_then(Result::err).or(missing.copied()) {
                    Some(error) => unknown.push((target.key, error)),
                    None => known.push((target.key, *params)),
                }
            }
            broker.runtime().yield_to_io().await;
        }
        if unknown.len() <= Self::SESSION_MAX {
            return Self::default();
        }
        (*asked, request.max_wait_ms) = (known, 0);
        // No session has the id 0, so an incremental fetch is repeated as a full one.
        match request.session_epoch {
            0 | -1 => request.session_epoch = -1,
            _ => request.session_id = 0,
        }
        Self(unknown)
    }

    /// Appends the errors to `response`.
    #[inline]
    pub(super) fn add_to(self, response: &mut FetchResponse) {
        for (key, error) in self.0 {
            let data = response::without_offsets(&key).with_aborted_transactions(None);
            response::push(response, &key, data.with_error_code(error.code()));
        }
    }
}
