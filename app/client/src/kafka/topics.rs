//! Creates and deletes topics, any number in one request.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, TopicName};

use super::admin::{own, text, timeout_ms};
use super::{Client, ClientError, Right};

const CREATE_TOPICS_MAX: i16 = 7;
/// Later versions identify topics by a structure that also allows topic ids.
const DELETE_TOPICS_MAX: i16 = 5;

/// The result for each topic of a request, in its order.
pub type TopicResults = Vec<Result<(), ClientError>>;

/// The error code and message for each topic in a response.
type Codes = BTreeMap<String, (i16, Option<String>)>;

/// A topic to create.
#[derive(Clone, Debug)]
pub struct NewTopic {
    /// The topic name.
    pub name: String,
    /// The partition count; `None` for the broker's default.
    pub partitions: Option<i32>,
    /// The replication factor; `None` for the broker's default.
    pub replicas: Option<i16>,
    /// Topic-level settings.
    pub configs: Vec<(String, String)>,
}

impl Client {
    /// Creates `topic`, or only validates the request if `check_only` is set.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] with the broker's reason. Others: see [`ClientError`].
    pub fn create_topic(&mut self, topic: &NewTopic, check_only: bool) -> Result<(), ClientError> {
        let results = self.create_topics(std::slice::from_ref(topic), check_only)?;
        results.into_iter().collect()
    }

    /// Like [`Client::create_topic`], for `topics` with different names.
    ///
    /// # Errors
    /// See [`ClientError`]: the request as a whole has failed.
    pub fn create_topics(
        &mut self,
        topics: &[NewTopic],
        check_only: bool,
    ) -> Result<TopicResults, ClientError> {
        let config = |(name, value): &(String, String)| {
            CreatableTopicConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        };
        let wanted = |topic: &NewTopic| {
            CreatableTopic::default()
                .with_name(TopicName(text(&topic.name)))
                .with_num_partitions(topic.partitions.unwrap_or(-1))
                .with_replication_factor(topic.replicas.unwrap_or(-1))
                .with_configs(topic.configs.iter().map(config).collect())
        };
        let request = CreateTopicsRequest::default()
            .with_topics(topics.iter().map(wanted).collect())
            .with_timeout_ms(timeout_ms())
            .with_validate_only(check_only);
        let results = self.call(&request, CREATE_TOPICS_MAX)?.topics.into_iter();
        let codes = results.map(|result| {
            let code = (result.error_code, own(result.error_message));
            (result.name.to_string(), code)
        });
        let names = topics.iter().map(|topic| topic.name.as_str());
        Ok(self.topic_results("create", names, codes.collect()))
    }

    /// Deletes the topic `name` and all its records.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] with the broker's reason. Others: see [`ClientError`].
    pub fn delete_topic(&mut self, name: &str) -> Result<(), ClientError> {
        self.delete_topics(&[name])?.into_iter().collect()
    }

    /// Like [`Client::delete_topic`], but not a later topic with that `name`. Only Highwater is sure to
    /// support this.
    ///
    /// # Errors
    /// As for that; UNKNOWN_TOPIC_ID if no topic has the `id`.
    pub fn delete_topic_by_id(
        &mut self,
        name: &str,
        id: highwater_types::TopicId,
    ) -> Result<(), ClientError> {
        const WITH_IDS: i16 = 6;
        let topic = DeleteTopicState::default()
            .with_name(None)
            .with_topic_id(uuid::Uuid::from_bytes(id.0));
        let request = DeleteTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(timeout_ms());
        let results = self.call(&request, WITH_IDS)?.responses.into_iter();
        let codes = results.map(|result| {
            (
                name.to_owned(),
                (result.error_code, own(result.error_message)),
            )
        });
        self.topic_results("delete", [name].into_iter(), codes.collect())
            .into_iter()
            .collect()
    }

    /// Like [`Client::delete_topic`], for different `names`.
    ///
    /// # Errors
    /// See [`ClientError`]: the request as a whole has failed.
    pub fn delete_topics(&mut self, names: &[&str]) -> Result<TopicResults, ClientError> {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(names.iter().map(|name| TopicName(text(name))).collect())
            .with_timeout_ms(timeout_ms());
        let results = self.call(&request, DELETE_TOPICS_MAX)?.responses;
        let codes = results.into_iter().filter_map(|result| {
            let code = (result.error_code, own(result.error_message));
            Some((result.name?.to_string(), code))
        });
        Ok(self.topic_results("delete", names.iter().copied(), codes.collect()))
    }

    fn topic_results<'a>(
        &self,
        operation: &'static str,
        names: impl Iterator<Item = &'a str>,
        mut codes: Codes,
    ) -> TopicResults {
        const UNKNOWN_SERVER_ERROR: i16 = -1;
        let omitted = || (UNKNOWN_SERVER_ERROR, Some("the response omits it".into()));
        let result = |name: &str| {
            let (code, message) = codes.remove(name).unwrap_or_else(omitted);
            let what = format!("{operation} topic {name:?}");
            self.check(Right::Topic(operation, name), what, code, message)
        };
        names.map(result).collect()
    }
}
