"""Reduces a response to one line: its error codes, and whatever else authorization decides or could leak."""

import re

import kafka.errors

from harness.kafka.protocol import ZERO_UUID

OPERATIONS = ("UNKNOWN", "ANY", "ALL", "READ", "WRITE", "CREATE", "DELETE", "ALTER", "DESCRIBE", "CLUSTER_ACTION",
              "DESCRIBE_CONFIGS", "ALTER_CONFIGS", "IDEMPOTENT_WRITE", "CREATE_TOKENS", "DESCRIBE_TOKENS",
              "TWO_PHASE_COMMIT")
NAMES = ("Name", "Topic", "TopicName", "GroupId", "Key", "TransactionalId", "ResourceName", "User")
CODES = ("ErrorCode", "PartitionErrorCode")
# Lists whose contents depend on the broker. Only whether they are empty is compared.
OPAQUE = ("Configs", "ActiveProducers", "CredentialInfos", "Mechanisms")
IGNORED = ("Brokers", "NodeEndpoints", "Nodes", "CurrentVoters", "Observers", "RecordErrors", "ApiKeys",
           "SupportedFeatures", "FinalizedFeatures", "AbortedTransactions")
NOT_REQUESTED = -2**31


def error_name(code):
    return {0: "ok", -1: "UNKNOWN_SERVER_ERROR"}.get(code) or kafka.errors.for_code(code).message


def summary(node, labels):
    """`labels` maps topic ids and generated names to names that are the same in every run.

    The form is `name=ERROR [children]`, without the error where it is NONE. `#name` is a topic id.
    """
    name = next((node[key] for key in NAMES if node.get(key)), "")
    words = [labels.get(name, name)]
    if node.get("TopicId", ZERO_UUID) != ZERO_UUID:
        words[0] += "#" if name else f"#{labels.get(node['TopicId'], 'unknown')}"
    words += [error_name(node[key]) for key in CODES if node.get(key)]
    words = ["=".join(filter(None, words))]
    if node.get("TopicConfigErrorCode"):
        words.append(f"configs={error_name(node['TopicConfigErrorCode'])}")
    for key, value in node.items():
        if key.endswith("AuthorizedOperations") and value != NOT_REQUESTED:
            words.append("{" + ",".join(one for bit, one in enumerate(OPERATIONS) if value >> bit & 1) + "}")
        elif key == "Records" and value or key in OPAQUE and value:
            words.append(f"+{key}")
        elif key == "CommittedOffset" and value >= 0:
            words.append("+Offset")
        elif isinstance(value, list) and value and isinstance(value[0], dict) and key not in IGNORED:
            words.append("[" + ", ".join(sorted(summary(child, labels) for child in value)) + "]")
    return " ".join(filter(None, words)) or "ok"


def denials(line):
    """Reduces a summary to its authorization errors, for requests whose other outcomes depend on the broker."""
    return ", ".join(sorted(set(re.findall(r"\w+_AUTHORIZATION_FAILED", line)))) or "authorized"
