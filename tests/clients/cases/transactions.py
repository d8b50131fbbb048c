"""Transaction tests of the Python clients, which add partitions explicitly (transaction version 1)."""

from harness.checks import equal, eventually

from . import confluent
from .model import Record, fresh, refused
from .shared import claim

# INVALID_PRODUCER_EPOCH, PRODUCER_FENCED, and librdkafka's own code for both.
FENCED = {47, 90, -144}


def transact(producer, topic, *values, partition=0):
    """Begins a transaction, sends `values` and leaves it open."""
    producer.begin()
    producer.send(topic, *(Record(value, partition=partition) for value in values))


def read(client, topic, count, isolation="read_committed", partition=0):
    """Returns (offset, value) of the first `count` records."""
    return [(one.offset, one.value) for one in client.read(topic, count, (partition,), isolation=isolation)]


@claim(timeout_s=120)
def read_committed_skips_aborted_transactions_in_every_partition(client):
    topic = fresh("transactions")
    client.create_topic(topic, partitions=2)
    producer = client.transactional(fresh("id"))
    for value, end in ((b"first", producer.commit), (b"aborted", producer.abort), (b"last", producer.commit)):
        transact(producer, topic, value, value)
        producer.send(topic, Record(value, partition=1))
        end()
    # Each marker takes one offset.
    equal(read(client, topic, 4), [(0, b"first"), (1, b"first"), (6, b"last"), (7, b"last")], "partition 0")
    equal(read(client, topic, 2, partition=1), [(0, b"first"), (4, b"last")], "partition 1")
    equal(read(client, topic, 3, "read_uncommitted", partition=1), [(0, b"first"), (2, b"aborted"), (4, b"last")],
          "partition 1 with read_uncommitted")


@claim(timeout_s=120)
def an_open_transaction_holds_back_read_committed(client):
    topic = fresh("open")
    client.create_topic(topic)
    producer = client.transactional(fresh("id"))
    client.produce(topic, [Record(b"before")])
    transact(producer, topic, b"open")
    client.produce(topic, [Record(b"after")])
    everything = [(0, b"before"), (1, b"open"), (2, b"after")]
    equal(read(client, topic, 3, "read_uncommitted"), everything, "records with read_uncommitted")
    equal(confluent.Client(client.bootstrap).last_stable_offset(topic), 1, "last stable offset")
    try:
        early = client.read(topic, 1, start=1, timeout_s=2, isolation="read_committed")
    except AssertionError:
        early = []
    equal(early, [], "records at the last stable offset")
    producer.commit()
    equal(read(client, topic, 3), everything, "records after the commit")


@claim(timeout_s=120)
def a_second_instance_fences_the_first_and_aborts_its_transaction(client):
    topic, transactional_id = fresh("fenced"), fresh("id")
    client.create_topic(topic)
    first = client.transactional(transactional_id)
    transact(first, topic, b"zombie")
    second = client.transactional(transactional_id)
    transact(second, topic, b"successor")
    refused(first.commit, FENCED, "the commit of the fenced producer")
    second.commit()
    equal(read(client, topic, 1), [(2, b"successor")], "committed records")


@claim(timeout_s=120)
def the_coordinator_aborts_a_transaction_that_times_out(client):
    topic, observer = fresh("timeout"), confluent.Client(client.bootstrap)
    client.create_topic(topic)
    producer = client.transactional(fresh("id"), timeout_ms=5_000)
    transact(producer, topic, b"late")
    eventually(lambda: observer.last_stable_offset(topic) == 2, "the abort marker", 60, pause_s=0.5)
    refused(producer.commit, FENCED, "the commit after the timeout")
    client.produce(topic, [Record(b"after")])
    equal(read(client, topic, 1), [(2, b"after")], "committed records")


@claim(timeout_s=120)
def offsets_sent_to_a_transaction_take_effect_only_if_it_commits(client):
    source, sink, group = fresh("source"), fresh("sink"), fresh("g")
    client.create_topic(source, partitions=2)
    client.create_topic(sink)
    producer = client.transactional(fresh("id"))
    member = client.member(group, source, session_ms=60_000)
    eventually(lambda: member.poll() or member.assignment(), "an assignment", 30)
    for offsets, end in (({0: 3}, producer.commit), ({0: 7, 1: 7}, producer.abort), ({1: 4}, producer.commit)):
        transact(producer, sink, b"%d" % max(offsets.values()))
        producer.send_offsets(member, source, offsets)
        end()
    eventually(lambda: client.committed(group, source, [1]) == {1: 4}, "the offset of the last transaction", 30)
    equal(client.committed(group, source, [0]), {0: 3}, "the offset that only an aborted transaction replaced")
    equal(read(client, sink, 2), [(0, b"3"), (4, b"4")], "committed records")
    member.close()
