//! What all clients know about the protocol: the served APIs and versions, and topic ids.

use std::fmt::Debug;
use std::sync::LazyLock;

use highwater_protocol_kafka::message::api;
use highwater_protocol_kafka::message::api::APIS;
use highwater_protocol_kafka::message::protocol::{self, StrBytes};
use highwater_testbed::ClientError;
use highwater_types::TopicId;
use kafka_protocol::messages::{
    FetchRequest, FetchResponse, GroupId, ProduceRequest, ProduceResponse, TopicName,
};

use crate::history::topic_name;
use crate::run::Run;

/// A Kafka request whose type, and that of its response, can be tested at run time.
pub(crate) trait Request: protocol::Request<Response: 'static> + Debug + 'static {}

impl<R: protocol::Request<Response: 'static> + Debug + 'static> Request for R {}

/// The first version of Fetch and of Produce that identifies topics by id (KIP-516).
const TOPIC_IDS_SINCE: i16 = 13;

/// The coverage event of each API that the broker serves, such as `api.Produce`, in the order of
/// the broker's own table. It counts the requests that the clients sent.
pub(crate) static API_EVENTS: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    let events = APIS.iter().map(|api| format!("api.{:?}", api.key));
    events.map(|event| &*event.leak()).collect()
});

/// The coverage event that counts requests of type `R`.
pub(crate) fn api_event<R: Request>() -> &'static str {
    let at = APIS.iter().position(|api| api.key as i16 == R::KEY);
    API_EVENTS[at.expect("clients send only served APIs")]
}

/// The newest version of `R` that the clients can fill in.
pub(crate) fn newest_version<R: Request>() -> i16 {
    let api = api::find(R::KEY).expect("clients send only served APIs");
    match api.key {
        // Version 10 has topic ids instead of names.
        api::ApiKey::OffsetCommit | api::ApiKey::OffsetFetch => 9,
        _ => api.served_max,
    }
}

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(crate) fn topic(name: &str) -> TopicName {
    TopicName(text(name))
}

pub(crate) fn group(name: &'static str) -> GroupId {
    GroupId(StrBytes::from_static_str(name))
}

/// The only element of a list in a response to a request for one element.
pub(crate) fn only<'a, T>(
    api: &str,
    list: impl IntoIterator<Item = &'a T>,
) -> Result<&'a T, ClientError> {
    let mut list = list.into_iter();
    match (list.next(), list.next()) {
        (Some(one), None) => Ok(one),
        _ => Err(ClientError::Malformed(format!(
            "{api} response does not have exactly one result"
        ))),
    }
}

/// A request or response that lists topics by name or, in newer versions, by id. The clients work
/// with names, and translate at the connection.
pub(crate) trait ListsTopics {
    /// Calls `visit` with the name and the id of each topic, and stores the id that it returns.
    fn for_each_topic(&mut self, visit: impl Fn(&mut TopicName, TopicId) -> TopicId);
}

macro_rules! lists_topics {
    ($message:ty, $name:ident, $($list:ident),+) => {
        impl ListsTopics for $message {
            fn for_each_topic(&mut self, visit: impl Fn(&mut TopicName, TopicId) -> TopicId) {
                $(for topic in &mut self.$list {
                    let id = TopicId::from_uuid(topic.topic_id);
                    topic.topic_id = visit(&mut topic.$name, id).uuid();
                })+
            }
        }
    };
}

lists_topics!(FetchRequest, topic, topics, forgotten_topics_data);
lists_topics!(FetchResponse, topic, responses);
lists_topics!(ProduceRequest, name, topic_data);
lists_topics!(ProduceResponse, name, responses);

impl Run {
    /// The version for a request of type `R`: `usual`, unless the plan asks for the newest.
    pub(crate) fn version<R: Request>(&self, usual: i16) -> i16 {
        if self.plan.newest_versions {
            newest_version::<R>()
        } else {
            usual
        }
    }

    /// Replaces the topic names of `request` with ids, if `version` requires it.
    pub(crate) fn with_topic_ids<M: ListsTopics>(&self, version: i16, mut request: M) -> M {
        if version >= TOPIC_IDS_SINCE {
            request.for_each_topic(|name, _| self.topic_id(&std::mem::take(name)));
        }
        request
    }

    /// Fills in the topic names of `response`, if `version` has only ids. The name of an id that is
    /// not in the plan stays empty, so the caller finds a topic that it did not request.
    pub(crate) fn with_topic_names<M: ListsTopics>(&self, version: i16, mut response: M) -> M {
        if version >= TOPIC_IDS_SINCE {
            response.for_each_topic(|name, id| {
                let mut names = self.plan.all_topics().map(|(index, _)| topic_name(index));
                let found = names.find(|name| self.topic_id(name) == id);
                *name = topic(&found.unwrap_or_default());
                id
            });
        }
        response
    }

    /// The id of the topic `name`. The inspector checks that Metadata reports the same ids.
    fn topic_id(&self, name: &str) -> TopicId {
        let state = self.cluster.latest_metadata();
        let id = state.and_then(|state| Some(state.topic(name)?.id));
        id.unwrap_or(TopicId::NONE)
    }
}
