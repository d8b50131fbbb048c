"""Self-test of the MQTT checks: corrupts a valid ledger in several ways and requires each to be detected."""

from .mqtt_book import MARKER, STORED, TOPIC, Message, MqttBook, check_messages, check_retained
from .planted import require_detected


def example():
    """A small ledger with the log and the retained messages that agree with it.

    The first connection is lost with messages 28 to 33 in flight, of which 28 and 29 are stored. The second
    sends them again, and ends with message 44 stored but not acknowledged.
    """
    book, payloads, retained = MqttBook(), [MARKER], {}
    for connection, numbers, acked_end, stored_end in [(1, range(34), 28, 30), (2, range(28, 46), 42, 45)]:
        for number in numbers:
            message = Message("m1q1", connection, number)
            book.record_sent(message)
            if number < acked_end:
                book.record_acked(message)
            if number < stored_end:
                payloads.append(message.payload)
                book.record_delivered(message.payload)
                if message.retain:
                    retained[message.topic] = message.payload
    for number in (1, 2, 3):
        book.record_sent(message := Message(STORED, 0, number))
        payloads.append(message.payload)
        book.record_received(message.payload)
    return book, {(TOPIC, 0): list(enumerate(payloads))}, {1: retained}


def first_topic(book):
    """The acknowledged messages of the first MQTT topic; they are all in one partition."""
    return [message for message in book.acked if message.topic == book.acked[0].topic]


def find(log, message):
    """The records of the partition that holds `message`, and its index in them."""
    return next((records, index) for records in log.values()
                for index, (_offset, payload) in enumerate(records) if payload == message.payload)


def lose_message(book, log, _retained):
    records, index = find(log, book.acked[-1])
    del records[index]


def lose_delivered_message(book, _log, _retained):
    message = book.acked[0]._replace(connection=0)
    book.record_sent(message)
    book.record_delivered(message.payload)


def double_message(book, log, _retained):
    records, index = find(log, book.acked[0])
    records.append((records[-1][0] + 1, records[index][1]))


def swap_messages(book, log, _retained):
    messages = first_topic(book)
    one, other = next((a, b) for a, b in zip(messages, messages[1:]) if a.connection == b.connection)
    (records, first), (_, second) = find(log, one), find(log, other)
    records[first], records[second] = (records[first][0], other.payload), (records[second][0], one.payload)


def forge_message(book, log, _retained):
    records, _ = find(log, book.acked[0])
    records.append((records[-1][0] + 1, "m9q1-1-0"))


def receive_twice(book, _log, _retained):
    book.received.append(book.received[0])


def skip_received(book, _log, _retained):
    del book.received[0]


def lose_retained(book, _log, retained):
    del retained[max(retained)][book.acked[0].topic]


def retain_older(book, _log, retained):
    older = [message for message in first_topic(book) if message.retain][-2]
    retained[max(retained)][older.topic] = older.payload


def retain_without_flag(book, _log, retained):
    last = first_topic(book)[-1]
    retained[max(retained)][last.topic] = last.payload


def retain_in_other_topic(book, _log, retained):
    later = [message for message in book.acked if message.retain][-1]
    retained[max(retained)][book.acked[0].topic] = later.payload


DAMAGE = [(lose_message, "acknowledged MQTT message is lost"), (lose_delivered_message, "delivered"),
          (double_message, "doubled"), (swap_messages, "order"), (forge_message, "never sent"),
          (receive_twice, "twice"), (skip_received, "not the next"),
          (lose_retained, "retained message is lost"), (retain_older, "stale"),
          (retain_without_flag, "not published there"), (retain_in_other_topic, "not published there")]


def check(book, log, retained):
    check_messages(book, book, log)
    check_retained(book, book, retained)


def detect_all(book, log, retained):
    """Applies each corruption separately. Raises `Broken` if one is missed or misreported."""
    for damage, word in DAMAGE:
        bad = book.copy(), {w: list(r) for w, r in log.items()}, {n: dict(r) for n, r in retained.items()}
        damage(*bad)
        require_detected(damage.__name__, word, check, *bad)


def self_test():
    """Runs `detect_all` on a synthetic ledger."""
    valid = example()
    check(*valid)
    detect_all(*valid)
