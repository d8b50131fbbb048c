//! How a producer handles and checks the responses to its batches.

use highwater_testbed::ClientError;
use kafka_protocol::messages::ProduceResponse;

use super::{InFlightRequest, NONE, Producer};
use crate::client::{deposed, is_retriable};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, TopicPartition};
use crate::mutant::Mutant;

const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
const DUPLICATE_SEQUENCE_NUMBER: i16 = 46;

impl Producer {
    /// Handles a Produce response. Returns whether every batch was accepted.
    pub(super) fn handle_response(
        &mut self,
        asked: &InFlightRequest,
        response: &ProduceResponse,
    ) -> Result<bool, ClientError> {
        let mut accepted = true;
        for (place, index) in &asked.batches {
            let batches = &self.queues[place].batches;
            if batches.iter().all(|batch| batch.index != *index) {
                continue;
            }
            let answer = response
                .responses
                .iter()
                .filter(|topic| topic.name.as_str() == place.topic_name())
                .flat_map(|topic| &topic.partition_responses)
                .find(|part| part.index == place.partition);
            let Some(answer) = answer else {
                let why = format!("Produce response omits {place}");
                return Err(ClientError::Malformed(why));
            };
            let (code, base_offset) = (answer.error_code, answer.base_offset);
            if let Some(why) = &answer.error_message {
                let broker = asked.broker;
                let what = format!("error from broker {broker} for {place}: {}", why.as_str());
                self.run.log(&self.name, what);
            }
            accepted &= self.handle_batch_result(asked.broker, (*place, *index), code, base_offset);
        }
        Ok(accepted)
    }

    /// Handles the result from `broker` for the batch whose first record is `index`. Returns
    /// whether the batch was accepted.
    fn handle_batch_result(
        &mut self,
        broker: u8,
        (place, index): (TopicPartition, usize),
        code: i16,
        base_offset: i64,
    ) -> bool {
        self.route.on_partition_error(place, code);
        let lane = self.queues.get_mut(&place).expect("the batch came from it");
        let at = lane.batches.iter().position(|batch| batch.index == index);
        let at = at.expect("a batch gets one response per round");
        let count = lane.batches[at].count;
        let off = self.run.plan.mutant == Some(Mutant::OffsetOff) && index % 97 == 96;
        let base_offset = base_offset + i64::from(off);
        if code == NONE || code == DUPLICATE_SEQUENCE_NUMBER {
            let mut history = self.run.history.borrow_mut();
            for record in 0..count {
                let offset = (base_offset >= 0).then_some(base_offset + record as i64);
                history.ack(place, index + record, offset, exec::now());
            }
            lane.epochs
                .record_ack(&lane.batches[at], place, &mut history);
            drop(history);
            if self.plan.acks_all && base_offset >= 0 {
                let end = base_offset + count as i64;
                self.run.record_ack(broker, place, end);
            }
            lane.batches.remove(at);
            let what =
                format!("{place}: batch of {count} acked at offset {base_offset}, error {code}");
            self.run.log(&self.name, what);
            return true;
        }
        let records = index..index + count;
        self.run
            .history
            .borrow_mut()
            .record_error(place, records, code);
        self.run.log(
            &self.name,
            format!("{place}: batch of {count} from record {index} rejected, error {code}"),
        );
        let place_of = || {
            let name = &self.name;
            format!(
                "{place}: broker {broker} rejected the batch of {name} that starts with record {index}: error {code}"
            )
        };
        if code == OUT_OF_ORDER_SEQUENCE_NUMBER {
            if at > 0 {
                // Kafka returns this error too, but librdkafka may duplicate records after it.
                self.run.marks.add("workload.out-of-order-in-flight");
            }
            if at == 0 && self.plan.idempotent {
                // After a suspend, a broker considers itself the leader until its next heartbeat.
                let (_, sent) = self.route.last_answered();
                let is_old = self.run.plan.suspends()
                    && deposed::excuses_produce(&self.run, broker, place, sent);
                let may_lose = self.run.may_lose(place);
                let excuses = |why, applies| self.run.exemptions.excuses(why, applies);
                if excuses(Exemption::LogRolledBack, may_lose) || is_old {
                    self.restart_sequences();
                    return false;
                }
                let failure = Failure::safety(
                    "producer state: the batch after the last acknowledged one is in sequence",
                    place_of(),
                )
                .about(self.run.history.borrow().last_acked_before(place, index));
                self.run.fail(failure);
            }
        } else if !is_retriable(code) {
            let failure = Failure::safety(
                "error codes: Produce returns only expected errors",
                place_of(),
            )
            .about(place);
            self.run.fail(failure);
        }
        if self.plan.idempotent {
            lane.batches[at].in_flight_to = None;
        } else {
            lane.batches.remove(at);
        }
        false
    }
}
