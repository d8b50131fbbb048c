//! A leader rejects a batch with a retriable error, and the cause clears before the producer's next
//! batch arrives.

use highwater_metadata::ConfigsChange;
use highwater_metadata::state::ConfigOp;

use super::*;

const NOT_ENOUGH_REPLICAS: i16 = 19;
const OUT_OF_ORDER: i16 = 45;

/// Returns the error codes for batches with these sequence numbers, sent after sequence 1 was
/// rejected with NOT_ENOUGH_REPLICAS.
fn answers_behind_a_postponed_batch(sequences: &[i32]) -> Vec<i16> {
    let world = TestRuntime::new(47);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        // Use the default. With forwarding, the broker rejects such batches before the log sees
        // them.
        let set = ConfigOp::set("forward_writes", Some("false"));
        let change = ConfigsChange::Ops(std::slice::from_ref(&set));
        let metadata = nodes[0].broker.metadata();
        let altered = metadata.alter_broker_configs(None, change, false).await;
        altered.expect("the first node is the controller");
        make_on(&world, &[1, 2], Some("2"), "u").await;
        let mut client = client_of_leader(&world, &nodes, "u").await;
        let mut send = async |sequence| {
            let batch = batch_of(&["a"]).with_producer(7, 0, sequence);
            client.produce("u", &batch).await.error_code
        };
        assert_eq!(send(0).await, 0);
        let machine = nodes.remove(1).runtime.kill();
        let in_sync = |count| {
            let is_so = partition(&nodes[0], "u").in_sync.len() == count;
            is_so && !nodes[0].broker.metadata().has_waiting_changes()
        };
        until(&world, "the ISR has one replica", || in_sync(1)).await;
        assert_eq!(send(1).await, NOT_ENOUGH_REPLICAS);
        let _back = begin(&machine, 2, 3).await.expect("it starts");
        until(&world, "the ISR has two replicas", || in_sync(2)).await;

        let mut responses = Vec::new();
        for sequence in sequences {
            responses.push(send(*sequence).await);
        }
        responses
    })
}

#[test]
fn batches_after_a_retriable_rejection_get_the_same_error_not_out_of_order() {
    let responses = answers_behind_a_postponed_batch(&[2, 3, 1, 2, 3, 5]);
    let later = NOT_ENOUGH_REPLICAS;
    assert_eq!(responses, [later, later, 0, 0, 0, OUT_OF_ORDER]);
}

#[test]
fn a_producer_that_skips_a_rejected_batch_gets_out_of_order_on_its_second_try() {
    let responses = answers_behind_a_postponed_batch(&[2, 2]);
    assert_eq!(responses, [NOT_ENOUGH_REPLICAS, OUT_OF_ORDER]);
}
