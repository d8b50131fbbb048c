"""Self-test of the share group checks: corrupts a valid ledger in several ways and requires each to be detected."""

from dataclasses import replace

from .planted import require_detected
from .share_book import DELIVERY_LIMIT, LEASE_S, Delivery, check_deliveries


def example():
    """A valid ledger and its log.

    Record 0 is accepted, and then delivered by a deposed leader. The acceptance of record 1 gets no response.
    Record 2 reaches the delivery limit.
    """
    deliveries = [Delivery(0, "a", 1, 1, 10, True, 11), Delivery(0, "a", 1, 0, 12), Delivery(1, "b", 1, 1, 10, True),
                  *(Delivery(2, "c", count, 1, 10 + count) for count in range(1, DELIVERY_LIMIT + 1))]
    return deliveries, list(enumerate("abc"))


def corruptions(deliveries):
    """Yields the name of each corruption, a part of the expected message, and the corrupted ledger."""
    final = next(one for one in deliveries if one.accepted is not None)

    def again(epochs_later, delay_s):
        return [*deliveries, Delivery(final.offset, final.payload, 2, final.leader_epoch + epochs_later, final.accepted + delay_s)]

    yield "redelivery by the same leader", "after its acceptance", again(0, 0.001)
    yield "redelivery by the next leader", "after its acceptance", again(1, 0.001)
    yield "redelivery by a deposed leader after its lease", "after its acceptance", again(-1, LEASE_S + 0.001)
    others = [one for one in deliveries if one.offset != final.offset]
    yield "skipped record", "neither accepted", others
    yield "no redelivery after a release", "neither accepted", [*others, replace(final, count=1, may_be_accepted=False, accepted=None)]
    yield "archived before the limit", "neither accepted", [one for one in deliveries if one.count < DELIVERY_LIMIT]
    yield "delivery beyond the limit", "out of range", [*others, replace(final, count=DELIVERY_LIMIT + 1)]
    yield "changed payload", "not in the log", [*others, replace(final, payload="forged")]
    yield "truncated record", "not in the log", [*deliveries, replace(final, offset=2**62)]


def detect_all(deliveries, records):
    """Raises `Broken` if a corruption is missed or misreported."""
    for name, word, corrupted in corruptions(deliveries):
        require_detected(name, word, check_deliveries, corrupted, records)
