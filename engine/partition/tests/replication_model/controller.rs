//! The controller: the real [`MetadataState`], with three brokers and one partition.
//!
//! Each command calls the state in the order of the `Metadata` method of the same name, which is
//! not usable here because it commits through the quorum.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use highwater_metadata::state::{
    AlterIsrError, BrokerFlags, Election, ElectionConfig, ElectionContext, Loss, ResponsiveBrokers,
};
use highwater_metadata::{BrokerState, MetadataRecord, MetadataState, PartitionState, Topic};
use highwater_types::{BrokerId, IsrChange, LogEndReport, Offset, TopicId};

use crate::replica::AlterIsr;

pub const BROKERS: [BrokerId; 3] = [BrokerId(0), BrokerId(1), BrokerId(2)];
pub const FIRST_INCARNATION: u64 = 1;
const TOPIC: TopicId = TopicId([1; 16]);

#[derive(Clone)]
pub struct Controller {
    state: MetadataState,
    config: ElectionConfig,
}

impl Controller {
    /// All brokers are unfenced and in the ISR, and the first one leads.
    pub fn new(config: ElectionConfig) -> Self {
        let state = MetadataState::default();
        let mut controller = Self { state, config };
        controller.commit(BROKERS.map(|id| MetadataRecord::BrokerRegistered {
            broker: Arc::new(BrokerState {
                fenced: false,
                ..BrokerState::started(id, FIRST_INCARNATION)
            }),
        }));
        let topic = Arc::new(Topic {
            name: "ledger".into(),
            id: TOPIC,
            internal: false,
            default_durability: Default::default(),
            configs: Default::default(),
            partitions: vec![PartitionState::new(BROKERS.to_vec(), &BROKERS)],
            creators: Default::default(),
        });
        controller.commit([MetadataRecord::TopicCreated { topic }]);
        controller
    }

    pub fn partition(&self) -> &PartitionState {
        let topic = self.state.topics().next().expect("the topic exists");
        &topic.partitions[0]
    }

    pub fn is_fenced(&self, broker: BrokerId) -> bool {
        !self.state.is_unfenced(broker)
    }

    /// Fences or unfences `broker`.
    pub fn change_broker(&mut self, broker: BrokerId, fenced: bool) {
        let leaving = false;
        let flags = BrokerFlags { fenced, leaving };
        self.commit(self.state.change_broker(broker, flags));
        self.update_leader_and_isr(None);
    }

    /// Registers a fenced `incarnation` of `broker`, which has lost power.
    pub fn register(&mut self, broker: BrokerId, incarnation: u64) {
        let started = Arc::new(BrokerState::started(broker, incarnation));
        self.commit([MetadataRecord::BrokerRegistered { broker: started }]);
        if self.config.acks_before_fsync {
            let state = &self.state;
            self.commit(state.remove_lost_replicas(broker, Loss::Partial, &|_, _| true));
        }
        self.update_leader_and_isr(Some(broker));
        self.commit(self.decide(|state, context| state.mark_unverified(broker, context)));
    }

    /// An operator moves the leadership to `broker`, unless the controller refuses.
    pub fn elect(&mut self, broker: BrokerId) {
        let request = Election::To(broker).of(TOPIC, 0);
        self.commit(self.decide(|state, context| state.elect(request, context).ok()));
    }

    pub fn record_log_end(&mut self, broker: BrokerId, incarnation: u64, end: Offset) {
        let report = LogEndReport {
            topic: TOPIC,
            partition: 0,
            leader_epoch: self.partition().leader_epoch,
            end,
        };
        self.commit(
            self.decide(|state, context| {
                state.record_log_end(broker, incarnation, &report, context)
            }),
        );
    }

    /// The controller outdates every rejected request. Here it does so only if the request `has_copies` on
    /// their way, because the partition epoch would otherwise grow without bound.
    pub fn alter_isr(&mut self, request: &AlterIsr, has_copies: bool) -> Result<(), AlterIsrError> {
        let change = IsrChange {
            topic: TOPIC,
            partition: 0,
            leader_epoch: request.leader_epoch,
            partition_epoch: request.partition_epoch,
            in_sync: request.in_sync.clone(),
        };
        let sender = request.sender;
        let decided = self.decide(|state, context| state.alter_isr(sender, &change, context));
        if decided == Err(AlterIsrError::Ineligible) && has_copies {
            self.commit(self.state.outdate_isr_change(&change));
        }
        self.commit(decided?);
        Ok(())
    }

    fn update_leader_and_isr(&mut self, deposed: Option<BrokerId>) {
        self.commit(self.decide(|state, context| state.leader_and_isr_updates(context, deposed)));
    }

    fn decide<T>(&self, command: impl FnOnce(&MetadataState, &ElectionContext<'_>) -> T) -> T {
        let responsive = ResponsiveBrokers::from(BROKERS);
        let context = ElectionContext {
            broker_status: &|broker| self.state.broker_status(broker, &responsive),
            topic_config: &|_| self.config,
        };
        command(&self.state, &context)
    }

    fn commit(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        for record in records {
            let applied = self.state.apply(&record);
            applied.expect("a command returns consistent records");
        }
    }
}

/// Covers everything that the commands above change.
impl Hash for Controller {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.partition().hash(hasher);
        for broker in self.state.brokers() {
            (broker.incarnation, broker.fenced).hash(hasher);
        }
    }
}
