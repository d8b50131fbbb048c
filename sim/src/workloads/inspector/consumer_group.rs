//! Inspections of a consumer group (KIP-848) of the inspector's own: its settings and description.

use kafka_protocol::ResponseError::{GroupIdNotFound, UnknownMemberId};
use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;

use super::{Inspected, Inspector};
use crate::client::admin;
use crate::client::route::Coordinator;
use crate::client::wire::{group, only, text, topic};
use crate::workloads::groups::clients::consumer_group::describe;

const GROUP: &str = "inspector-consumers";

const SETTING: &str = "consumer.heartbeat.interval.ms";

/// The session timeout of the group, which is longer than any request takes.
const SESSION_TIMEOUT_MS: &str = "60000";

impl Inspector {
    /// Changes the group's heartbeat interval, joins it, finds the member in its description, and
    /// leaves.
    pub(super) async fn join_consumer_group(&mut self) -> Inspected {
        let interval_ms = 100 + self.below(400);
        self.alter_group_settings(interval_ms).await?;
        // A new id each time, so that a request that arrives late concerns another member.
        let id = text(&format!("inspector.{}", self.below(u64::MAX)));
        let heartbeat = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group(GROUP))
            .with_member_id(id.clone());
        let join = (heartbeat.clone())
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(vec![topic("t0")]))
            .with_topic_partitions(Some(Vec::new()));
        let broker = self.route.coordinator(Coordinator::Group(GROUP)).await?;
        let Some((joined, state)) = self.call_with_metadata(broker, &join).await? else {
            return Ok(());
        };
        self.route.on_coordinator_error(GROUP, joined.error_code);
        if !self.has_code("ConsumerGroupHeartbeat", joined.error_code, &[0]) {
            return Ok(());
        }
        let configured = state.group_configs(GROUP).get(SETTING).cloned();
        if let Some(actual) = &configured {
            let what = format!("ConsumerGroupHeartbeat on broker {broker}, heartbeat interval");
            self.expect_equal(&what, &joined.heartbeat_interval_ms.to_string(), actual);
        }
        let described = describe(&mut self.route, GROUP).await?;
        // Without the group's own session timeout, the member may have expired by now.
        if configured.is_some()
            && self.has_code("ConsumerGroupDescribe", described.error_code, &[0])
        {
            let own = described.members.iter().find(|it| it.member_id == id);
            let epoch = own.map(|it| it.member_epoch);
            let what = format!("ConsumerGroupDescribe of group {GROUP}, epoch of member {id}");
            self.expect_equal(&what, epoch, Some(joined.member_epoch));
        }
        let left = self.call(broker, &heartbeat.with_member_epoch(-1)).await?;
        let expected: &[i16] = match configured {
            Some(_) => &[0],
            None => &[0, UnknownMemberId.code(), GroupIdNotFound.code()],
        };
        self.has_code("ConsumerGroupHeartbeat", left.error_code, expected);
        Ok(())
    }

    async fn alter_group_settings(&mut self, interval_ms: u64) -> Inspected {
        let interval = interval_ms.to_string();
        let settings = [
            (SETTING, Some(&*interval)),
            ("consumer.session.timeout.ms", Some(SESSION_TIMEOUT_MS)),
        ];
        let request = admin::alter_request(admin::GROUP, GROUP, &settings);
        let broker = self.any_broker();
        let response = self.call(broker, &request).await?;
        let code = only("IncrementalAlterConfigs", &response.responses)?.error_code;
        if self.has_code("IncrementalAlterConfigs", code, &[0]) {
            let state = self.run.cluster.latest_metadata();
            let is_set = state.is_some_and(|it| it.group_configs(GROUP).contains_key(SETTING));
            self.expect(is_set || self.may_be_unobserved(broker), || {
                format!("group {GROUP} has no {SETTING} after it was set to {interval_ms}")
            });
        }
        Ok(())
    }
}
