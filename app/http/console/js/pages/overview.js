// The overview: health, key figures, throughput, and the busiest topics and slowest groups.

import { addressOption, clusterQuery, hiddenCaveat, metadataCaveat, throughput } from "../cluster.js";
import { h } from "../dom.js";
import { byteRate, bytes, count, duration, plural, rate, sum } from "../format.js";
import { withReadableLag } from "../lag.js";
import { topicsWithRates, withHistory } from "../rates.js";
import { choice, link } from "../router.js";
import { query } from "../store.js";
import { chart } from "../ui/chart.js";
import { UNREPORTED, certainTone, figure } from "../ui/figure.js";
import { icon } from "../ui/icons.js";
import { sorted, table } from "../ui/table.js";
import {
  apiMessage,
  card,
  emptyState,
  groupLink,
  pageHeader,
  pending,
  segments,
  stats,
  topicLink,
} from "../ui/widgets.js";
import { noGroups } from "./groups.js";
import { noTopicsTitle, topicChips } from "./topics.js";

const SPANS_MS = { "1h": 3_600_000, "15m": 900_000, "5m": 300_000, "1m": 60_000 };
const HISTORY_INTERVAL_MS = 30_000;
const TOP_COUNT = 5;
// The reasons whose partitions the list of topics shows.
const PARTITION_CODES = ["offline_partitions", "under_min_isr", "under_replicated"];
const HEALTH = {
  ok: { tone: "ok", icon: "ok", title: "The cluster is healthy" },
  warning: { tone: "warn", icon: "warning", title: "The cluster is healthy, with warnings" },
  degraded: { tone: "warn", icon: "warning", title: "The cluster is degraded" },
  down: { tone: "bad", icon: "warning", title: "The cluster is not fully available" },
};

export function overviewPage() {
  const cluster = clusterQuery();
  const [topics, groups] = [query("topics"), query("groups")];
  const span = choice("span", [fittingSpan(cluster.data), ...Object.keys(SPANS_MS)]);
  const unit = choice("unit", ["bytes", "records"]);
  const { data } = cluster;
  const content = [
    pageHeader("Overview", {
      actions: [
        segments("unit", unit, [
          ["bytes", "Bytes"],
          ["records", "Records"],
        ]),
        segments("span", span, [
          ["1m", "1 min"],
          ["5m", "5 min"],
          ["15m", "15 min"],
          ["1h", "1 h"],
        ]),
      ],
    }),
    data
      ? [
          !cluster.error && health(data),
          keyFigures(data, topics.data, groups.data),
          h(
            "div.columns",
            ["kafka", "mqtt"].map((protocol) => traffic(data, protocol, unit, SPANS_MS[span])),
          ),
          h("div.columns", busiestTopics(topics), slowestGroups(groups)),
        ]
      : h("div.card", pending(cluster)),
  ];
  return { title: "Overview", section: "/", content };
}

function historySamples() {
  const history = query("history", {}, { intervalMs: HISTORY_INTERVAL_MS, isBackground: true });
  return history.data?.samples ?? [];
}

/** The shortest span that holds all samples. */
function fittingSpan(cluster) {
  const starts = [historySamples()[0], throughput.samples[0]].filter(Boolean);
  const ageMs = Math.max(0, ...starts.map(({ time_ms }) => (cluster?.time_ms ?? 0) - time_ms));
  return Object.keys(SPANS_MS).findLast((span) => SPANS_MS[span] >= ageMs) ?? "1h";
}

function health({ health: report, brokers, cluster_id, time_ms, last_backup_ms }) {
  const silent = brokers.filter(({ state }) => state === "unreachable" || state === "fenced");
  const { status, reasons, tolerated_failures: tolerated } = report;
  const { tone, icon: name, title } = HEALTH[status];
  return h(
    "section.health",
    { class: certainTone(tone), role: "status" },
    icon(name),
    h(
      "div",
      h("h2", title),
      reasons.length > 0 &&
        h(
          "ul",
          reasons.map((reason) =>
            h(
              "li",
              apiMessage(reason.message),
              reason.cause && [" ", apiMessage(`Cause: ${reason.cause}.`)],
              affected(reason),
              h("code.muted", reason.code),
            ),
          ),
        ),
      silent.length > 0 &&
        h("div", `Not serving: ${silent.map(({ id }) => `broker ${id}`).join(", ")}.`),
      tolerated &&
        h(
          "div.muted",
          `Further broker failures tolerated: ${tolerated.writes} for acks=all writes, ` +
            `${tolerated.quorum} for the quorum.`,
        ),
      last_backup_ms != null &&
        h("div.muted", `Last backup: ${duration((time_ms - last_backup_ms) / 1000)} ago.`),
    ),
    cluster_id && h("span.cluster-id.muted", "Cluster ", h("code", cluster_id)),
  );
}

function affected({ code, count: total, details }) {
  if (details.length === 0) return " ";
  const more = `${count(total - details.length)} more`;
  const href = PARTITION_CODES.includes(code) && link("/topics", { sort: "-health", internal: 1 });
  return [
    ` Affected: ${details.join(", ")}`,
    total > details.length && [" and ", href ? h("a", { href }, more) : more],
    ". ",
  ];
}

function keyFigures(cluster, topics, groups) {
  const activeCount = groups?.groups.filter((group) => group.members > 0).length;
  const internalCount = topics?.topics.filter((topic) => topic.is_internal).length;
  const { brokers } = cluster;
  const running = brokers.filter(({ state }) => state === "up" || state === "draining");
  const problem = [
    [cluster.offline, "offline", "bad"],
    [cluster.under_min_isr, "under min ISR", "bad"],
    [cluster.under_replicated, "under-replicated", "warn"],
  ].find(([amount]) => amount > 0);
  const isSettled = running.length === brokers.length && !metadataCaveat();
  const reporting = brokers.filter((broker) => broker.status);
  const isComplete = reporting.length === brokers.length;
  return stats([
    {
      label: "Brokers",
      href: link("/brokers"),
      value: [running.length, h("small", ` / ${brokers.length}`)],
      ...(running.length < brokers.length
        ? { note: `${brokers.length - running.length} down`, tone: "bad" }
        : {
            note:
              cluster.controller == null
                ? "No controller"
                : `Broker ${cluster.controller} is the controller`,
          }),
    },
    {
      label: "Topics",
      href: link("/topics"),
      value: figure(cluster.topics, count, hiddenCaveat()),
      note: internalCount > 0 && `${internalCount} of them internal`,
    },
    {
      label: "Partitions",
      href: link("/topics", problem ? { sort: "-health", internal: 1 } : {}),
      value: figure(cluster.partitions, count, hiddenCaveat()),
      note: problem
        ? `${count(problem[0])} ${problem[1]}`
        : cluster.partitions > 0 && isSettled && "All replicas in sync",
      tone: problem?.[2],
    },
    {
      label: "Consumer groups",
      href: link("/groups"),
      value: figure(cluster.groups, count, hiddenCaveat()),
      note: cluster.groups > 0 && groups?.is_complete && `${count(activeCount)} with members`,
    },
    {
      label: "Log size",
      href: link("/brokers"),
      value: figure(
        sum(reporting, ({ status }) => status.log_bytes),
        bytes,
        !isComplete && UNREPORTED,
      ),
      note:
        reporting.length > 0 &&
        (isComplete ? "All replicas" : `On ${reporting.length} of ${brokers.length} brokers`),
    },
  ]);
}

function traffic(cluster, protocol, unit, spanMs) {
  const name = protocol === "kafka" ? "Kafka" : "MQTT";
  const reporting = cluster.brokers.filter((broker) => broker.status);
  const title = `${name} throughput`;
  if (reporting.length === 0) {
    const text = "No broker reported its counters. Reading them needs DESCRIBE on the cluster.";
    return card(title, null, emptyState({ icon: "lock", title: "Throughput is unknown", text }));
  }
  const samples = withHistory(historySamples(), throughput.samples, spanMs);
  const latest = samples.at(-1)?.[protocol];
  const caveat = samples.at(-1)?.isPartial && UNREPORTED;
  const line = (label, counter, className) => ({
    label,
    class: className,
    value: (sample) => sample[protocol]?.[counter],
  });
  const isBytes = unit === "bytes";
  const series = isBytes
    ? [line("In", "bytes_in", protocol), line("Out", "bytes_out", "out")]
    : [line("In", "records_in", protocol)];
  const reading = (label, value, swatch) =>
    h(
      "div.reading",
      h("span.label", swatch && h("i.swatch", { class: swatch }), label),
      h("span.value", value),
    );
  const connections = plural(
    sum(reporting, ({ status }) => status[protocol].connections),
    "connection",
  );
  const scope =
    reporting.length < cluster.brokers.length &&
    ` on ${reporting.length} of ${cluster.brokers.length} brokers`;
  return card(
    title,
    h("span.muted", connections, scope),
    h(
      "div.readings",
      { "data-protocol": protocol },
      reading(
        protocol === "kafka" ? "Records in" : "Messages in",
        figure(latest?.records_in, (value) => `${rate(value)}/s`, caveat),
        !isBytes && protocol,
      ),
      reading("Bytes in", figure(latest?.bytes_in, byteRate, caveat), isBytes && protocol),
      reading("Bytes out", figure(latest?.bytes_out, byteRate, caveat), isBytes && "out"),
    ),
    chart({
      label: `${name} ${unit} per second`,
      samples,
      series,
      endMs: cluster.time_ms,
      spanMs,
      isBytes,
      placeholder: "Measuring…",
    }),
  );
}

function viewAll(path, params) {
  return h("a.more", { href: link(path, params) }, "View all", icon("right"));
}

function busiestTopics(topics) {
  const all = topics.data && topicsWithRates(topics).filter((topic) => !topic.is_internal);
  const columns = [
    {
      title: "Topic",
      isWide: true,
      cell: (topic) => h("div.line", topicLink(topic.name), topicChips(topic)),
    },
    { title: "Records/s", isNumber: true, cell: (topic) => figure(topic.rate, rate) },
    { title: "Size", isNumber: true, cell: (topic) => figure(topic.bytes, bytes) },
  ];
  const top = () =>
    sorted(
      sorted(all, (topic) => topic.bytes, true),
      (topic) => topic.rate,
      true,
    ).slice(0, TOP_COUNT);
  return card(
    "Busiest topics",
    viewAll("/topics", { sort: "-rate" }),
    !all
      ? pending(topics)
      : all.length
        ? table(columns, top(), (topic) => topic.name)
        : emptyState({
            icon: "topics",
            title: noTopicsTitle(),
            text: "Write a first record with either protocol.",
            commands: [
              `echo hello | highwater produce greetings${addressOption("kafka")}`,
              `highwater pub sensors/kitchen 21.5${addressOption("mqtt")}`,
            ],
          }),
  );
}

function slowestGroups(groups) {
  const all = withReadableLag(groups.data?.groups);
  const columns = [
    { title: "Group", isWide: true, cell: ({ group }) => groupLink(group) },
    { title: "Lag", isNumber: true, cell: ({ lag, caveat }) => figure(lag, count, caveat) },
    {
      title: "Time lag",
      isNumber: true,
      cell: ({ lag_seconds, caveat }) => figure(lag_seconds, duration, caveat),
    },
  ];
  return card(
    "Consumer lag",
    viewAll("/groups", { sort: "-lag" }),
    !all
      ? pending(groups)
      : all.length
        ? table(
            columns,
            sorted(all, ({ lag }) => lag, true).slice(0, TOP_COUNT),
            ({ group }) => group,
          )
        : noGroups(groups.data.is_complete),
    all?.length > 0 &&
      !groups.data.is_complete &&
      h("p.remark.padded", "A coordinator is unavailable, so groups may be missing."),
  );
}
