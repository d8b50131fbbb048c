"""Removes from responses what varies between runs, and finds the differences that remain."""

import time

from harness.kafka import record_batch
from harness.kafka.protocol import ZERO_UUID

from .errors import Error

ERROR_NAMES = {error.value: f"{error.value} {error.name}" for error in Error}
TIME_FIELDS = {"LogAppendTimeMs", "Timestamp", "MaxTimestamp", "BaseTimestamp", "LastTimestamp", "StartTimestamp",
               "TransactionStartTimeMs", "LastFetchTimestamp", "LastCaughtUpTimestamp", "ExpiryTimestampMs",
               "MaxTimestampMs", "IssueTimestampMs"}
# Fields with generated ids, and the kind of each id.
ID_FIELDS = {"TopicId": "topic", "ProducerId": "pid", "MemberId": "member", "Leader": "member", "ClusterId": "cluster",
             "SessionId": "session", "ReplicaDirectoryId": "dir", "DirectoryId": "dir", "IncarnationId": "incarnation"}
# The protocol does not say by how much these increase.
GROUP_EPOCH_FIELDS = {"MemberEpoch", "GroupEpoch", "AssignmentEpoch"}
DROPPED_FIELDS = {"ThrottleTimeMs", "raw", "size"}
TEXT_FIELDS = {"ErrorMessage", "BatchIndexErrorMessage", "Message", "Documentation", "StatusMessage"}
# The prefix of a field that is recorded for the reader, but not compared.
IGNORED = "~"


class Normaliser:
    """Converts the responses of one scenario to JSON values that are the same in every run."""

    def __init__(self, node_of_port):
        self.node_of_port, self.ids = node_of_port, {}

    def placeholder(self, kind, value):
        """Numbers the ids of each kind in the order of their first use."""
        known = self.ids.setdefault(kind, {})
        return known.setdefault(value, f"<{kind}{len(known)}>")

    def normalise(self, value, field=""):
        if isinstance(value, dict):
            ignored = ignored_fields(value)
            return {f"{IGNORED if name in ignored else ''}{name}": self.normalise(inner, str(name))
                    for name, inner in value.items() if name not in DROPPED_FIELDS}
        if isinstance(value, (list, tuple)):
            return [self.normalise(element, field) for element in value]
        if field.endswith("ErrorCode"):
            return ERROR_NAMES.get(value, value)
        if field in TIME_FIELDS and isinstance(value, int) and abs(value / 1000 - time.time()) < 3600:
            return "<now>"
        if field in ID_FIELDS and value not in (None, "", 0, -1, ZERO_UUID):
            return self.placeholder(ID_FIELDS[field], value)
        if field in GROUP_EPOCH_FIELDS and isinstance(value, int) and value > 0:
            return "<epoch>"
        if field == "Port" and value in self.node_of_port:
            return f"<port{self.node_of_port[value]}>"
        if field == "Host" and value:
            return "<host>"
        return record_batch.show(value) if isinstance(value, bytes) else value


def ignored_fields(struct):
    """Returns the fields with free text, and those that have no meaning beside an error."""
    if not struct.get("ErrorCode"):
        return TEXT_FIELDS
    of_produce = {"LogStartOffset"} if "BaseOffset" in struct else set()
    return TEXT_FIELDS | {"TopicAuthorizedOperations", "AbortedTransactions"} | of_produce


def duration_class(seconds, bound):
    return f"< {bound} s" if seconds < bound else f">= {bound} s"


def differences(expected, actual, path="value"):
    """Yields a description of each difference between two normalised values."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        for name in expected | actual:
            if not name.startswith(IGNORED):
                yield from differences(expected.get(name, "<absent>"), actual.get(name, "<absent>"), f"{path}.{name}")
    elif isinstance(expected, list) and isinstance(actual, list):
        yield from differences(len(expected), len(actual), f"the length of {path}")
        for index, pair in enumerate(zip(expected, actual)):
            yield from differences(*pair, f"{path}[{index}]")
    elif expected != actual or type(expected) is not type(actual):
        yield f"{path} is {actual!r:.160}, expected {expected!r:.160}"
