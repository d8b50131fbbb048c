"""The HTTP endpoints of a populated broker. Kafka and mosquitto have none, so only the growth has a goal."""

import json
import urllib.request
from collections.abc import Callable

from populated import POPULATED, RECORDS, SIZES
from sides import LIMIT_S, Side, Task, cost_of

OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def endpoint(path: str, body: Callable[[Side], dict[str, object]] | None = None) -> Task:
    def measure(side: Side, size: int) -> float:
        data = json.dumps(body(side)).encode() if body else None
        request = urllib.request.Request(f"http://{side.process.addresses['http']}/{path}", data, {"Content-Type": "application/json"})
        return cost_of(lambda: OPENER.open(request, timeout=LIMIT_S).read()).seconds

    name = path.split("?")[0].removeprefix("api/").replace("/", "_")
    return Task(f"http_{'post_' * bool(body)}{name}", measure, SIZES, "items", "s", fixture=POPULATED)


TASKS = [
    *map(endpoint, ("health", "metrics", "api/session", "api/cluster", "api/history", "api/topics", f"api/topic?name={RECORDS}",
                    "api/groups", "api/group?name=wide", f"api/records?topic={RECORDS}&from=start&filter=absent",
                    "api/mqtt/sessions?limit=500", "api/mqtt/session?client_id=device-1", "api/mqtt/tree?path=state",
                    "api/mqtt/history?topic=state/device-1")),
    *(endpoint(f"api/admin/{path}") for path in ("clients", "users", "acls", "quotas", "rules", "bridges", "rebalance", "rebalance/plan",
                                                 f"groups/reset-plan?group=group-1&topic={RECORDS}&to=end")),
    endpoint("api/records", lambda side: {"topic": RECORDS, "value": {"text": "v"}}),
    endpoint("api/mqtt/publish", lambda side: {"topic": "a", "payload": {"text": "v"}}),
    endpoint("api/admin/topics/create", lambda side: {"name": side.new_names()[0]}),
    endpoint("api/admin/topics/alter", lambda side: {"name": RECORDS, "settings": {"retention.ms": "30d"}}),
    endpoint("api/admin/topics/delete", lambda side: {"name": side.new_topic()}),
    endpoint("api/admin/users/set", lambda side: {"name": side.new_names()[0], "password": "a long password"}),
    endpoint("api/admin/quotas/set", lambda side: {"entity": [f"user:{side.new_names()[0]}"], "quotas": {"producer_byte_rate": "1MiB"}}),
]
