"""The lines of the fleet rows, with their goals. The other column is mosquitto."""

import fleet
from goals import Line


def up_to(value):
    return ("value", "<=", value)


def storm(row, name, peak=None):
    return [
        Line(row, "peak_mib", f"{name}: peak memory", "MiB", peak),
        Line(row, "rss_mib", f"{name}: memory afterwards", "MiB"),
        Line(row, "cpu_s", f"{name}: CPU", "s"),
        Line(row, "failed", f"{name}: failed attempts", "", up_to(0)),
    ]


MOST_GROUPS = f"fleet_shared_{fleet.GROUP_COUNTS[-1]}"

SECTIONS = {
    f"A. A device returns for one command behind {fleet.LOG_LENGTHS[-1]:,} messages (mosquitto: {fleet.MOSQUITTO_LENGTH_MAX:,})": [
        Line("fleet_return", "cpu_ms", "CPU for a device", "ms", up_to(10)),
        Line("fleet_return", "max_cpu_ms", "CPU for the most expensive device", "ms"),
        Line("fleet_return", "broker_cpu_us", "CPU for a published message, with background work", "µs"),
        Line("fleet_return", "anon_mib", "memory without mapped files", "MiB"),
        Line("fleet_return_crash", "cpu_ms", "after kill -9: CPU for a device", "ms", up_to(10)),
        Line("fleet_return_crash", "max_cpu_ms", "after kill -9: CPU for the most expensive device", "ms"),
        Line("fleet_return_crash", "earlier_cpu_s", "after kill -9: CPU of the restart, with background work", "s"),
    ],
    f"B. Continuous QoS 0 on a volume of {fleet.VOLUME_MIB} MiB": [
        Line("fleet_disk", "volumes", "accepted", "volumes", ("value", ">=", fleet.VOLUME_FILLS)),
        Line("fleet_disk", "refusals", "refusals", "", up_to(0)),
        Line("fleet_disk", "used_mib", "peak disk usage", "MiB"),
        Line("fleet_disk", "mb_s", "rate", "MB/s"),
    ],
    f"C. {fleet.STORM_CLIENTS:,} clients connect at once": [
        *storm("fleet_storm", "clean sessions", up_to(80)),
        *storm("fleet_storm_stored", "stored sessions with wills", up_to(80)),
        *storm("fleet_storm_login", "also with passwords"),
        Line("fleet_idle", "connected_kib", "an idle connection", "KiB", up_to(4)),
        Line("fleet_idle", "subscribed_kib", "an idle connection with a subscription", "KiB", up_to(4)),
    ],
    "D. A message that matches no shared subscription": [
        Line("fleet_shared_1", "broker_cpu_us", "1 group: CPU", "µs"),
        *(line for count in fleet.GROUP_COUNTS[1:] for line in (
            Line(f"fleet_shared_{count}", "broker_cpu_us", f"{count:,} groups: CPU", "µs"),
            Line(f"fleet_shared_{count}", "cpu_ratio", f"{count:,} groups: relative to 1 group", "", up_to(2)))),
        Line(MOST_GROUPS, "cpu_ms", f"{fleet.GROUP_COUNTS[-1]:,} groups: CPU for a group's next matching message", "ms"),
        Line(MOST_GROUPS, "idle_percent", f"{fleet.GROUP_COUNTS[-1]:,} groups: CPU without messages", "% of a core"),
    ],
    f"E. Idle subscribers on one of {fleet.CLUSTER_NODES} brokers that has no replica": [
        # One copy, with its record headers and the cluster's heartbeats.
        Line("fleet_cluster", "copies", "bytes received for each byte published", "", up_to(1.2)),
    ],
    f"F. SUBSCRIBE to `site/+/dev7/#` among {fleet.NAMES:,} retained messages": [
        Line(f"fleet_retained_{sites}", "cpu_ms", f"{sites} sites, {matches} with a match: CPU", "ms", up_to(0.3))
        for sites, matches in fleet.SITES.items()
    ],
    f"G. A stored session sends {fleet.SESSION_FILTERS:,} SUBSCRIBEs": [
        Line("fleet_subscribe", "written_mb", "new filters: written", "MB", up_to(25)),
        Line("fleet_subscribe", "cpu_s", "new filters: CPU", "s"),
        # Nothing but the broker's periodic checkpoints. One page for each SUBSCRIBE would be 8 MB.
        Line("fleet_subscribe", "again_written_mb", "the same filters again: written", "MB", up_to(0.1)),
        Line("fleet_subscribe", "again_cpu_s", "the same filters again: CPU", "s"),
    ],
    f"{fleet.SESSIONS:,} stored sessions through kill -9": [
        Line("fleet_crash", "connected", "connected sessions", ""),
        Line("fleet_crash", "rss_mib", "memory before the kill", "MiB"),
        Line("fleet_crash", "peak_mib", "peak memory after the restart", "MiB"),
        Line("fleet_crash", "restart_s", "until every connected session is back and has a message", "s"),
        Line("fleet_crash", "failed", "failed attempts of these sessions", ""),
        Line("fleet_crash", "seconds", "until every other session has fetched a message too", "s"),
        Line("fleet_crash", "cpu_s", "CPU until then", "s"),
    ],
}

# As an entry of goals.PLOTS.
PLOT = ("Broker CPU for a device that returns for one command, ms", "messages of other devices since it left", "cpu_ms",
        [(length, f"{length:,}", f"fleet_return_{length}") for length in fleet.LOG_LENGTHS])
