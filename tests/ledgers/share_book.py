"""The ledger of a share group's deliveries from one partition, and its verification against the log."""

import collections
import dataclasses

from .book import Broken

# The defaults of group.share.delivery.count.limit, and of broker.session.timeout.ms, which bounds a leader's lease.
DELIVERY_LIMIT, LEASE_S = 5, 1.5


@dataclasses.dataclass
class Delivery:
    """One acquisition of one record. Times are those of `time.monotonic`."""

    offset: int
    payload: str
    count: int
    leader_epoch: int  # in which the worker opened its share session
    requested: float  # when the ShareFetch was sent, so not after the acquisition
    may_be_accepted: bool = False  # The worker sent an acceptance, and no response rules out that it took effect.
    accepted: float | None = None  # when the successful response arrived


def check_deliveries(deliveries, records):
    """`records` has (offset, payload) for the whole log, on which the group has no lag. Raises `Broken`."""
    payloads, by_offset = dict(records), collections.defaultdict(list)
    for one in deliveries:
        if payloads.get(one.offset) != one.payload:
            raise Broken(f"a delivered record is not in the log: {one}")
        if not 1 <= one.count <= DELIVERY_LIMIT:
            raise Broken(f"a delivery count is out of range: {one}")
        by_offset[one.offset].append(one)
    for offset in payloads:
        history = by_offset[offset]
        if not any(one.may_be_accepted or one.count == DELIVERY_LIMIT for one in history):
            raise Broken(f"record {offset} was neither accepted nor delivered {DELIVERY_LIMIT} times: {history}")
        for final in (one for one in history if one.accepted is not None):
            for one in history:
                is_deposed = one.leader_epoch < final.leader_epoch
                if one.requested > final.accepted + (LEASE_S if is_deposed else 0):
                    raise Broken(f"record {offset} was acquired after its acceptance: {final}, then {one}")
