// The brokers: state, load, disk and listeners of each.

import { clusterQuery, hiddenCaveat, metadataCaveat, throughput } from "../cluster.js";
import { h } from "../dom.js";
import { byteRate, bytes, count, difference, duration, rate } from "../format.js";
import { figure, status } from "../ui/figure.js";
import { breakable, chip, meter, notice, pageHeader, pending, properties } from "../ui/widgets.js";

const STATES = {
  up: ["Up", "ok"],
  draining: ["Draining", "warn"],
  fenced: ["Fenced", "bad"],
  unreachable: ["Unreachable", "bad"],
};
const DISK_WARNING_FRACTION = 0.9;
const MEMORY_KINDS_SHOWN = 5;

export function brokersPage() {
  const cluster = clusterQuery();
  const { data } = cluster;
  const content = [
    pageHeader("Brokers", { text: data?.upgrade && levelLine(data.upgrade) }),
    data?.brokers.every((broker) => !broker.status) &&
      notice("info", "Load and disk usage need DESCRIBE on the cluster."),
    data
      ? h(
          "div.brokers",
          data.brokers.map((broker) => brokerCard(broker, data)),
        )
      : h("div.card", pending(cluster)),
  ];
  return { title: "Brokers", section: "/brokers", content };
}

/** The partitions that a broker leads. One that does not respond leads them only on paper. */
export function leaderCount({ leaders, state }) {
  const isKnown = !metadataCaveat() && state !== "unreachable";
  return figure(isKnown ? leaders : null, count, hiddenCaveat());
}

function levelLine({ level, target_level: target }) {
  const upgrade = level < target ? ` The upgrade to level ${target} is not finalized.` : "";
  return `Cluster level ${level} selects the formats that the brokers store and exchange.${upgrade}`;
}

function brokerCard(broker, cluster) {
  const report = broker.status;
  return h(
    "section.card.broker",
    { key: broker.id, "data-broker": broker.id },
    h(
      "header.card-header",
      h(
        "div.line",
        h("h2", `Broker ${broker.id}`),
        broker.id === cluster.controller
          ? chip("controller", "kafka")
          : broker.is_voter && chip("quorum voter", "neutral", "Member of the metadata quorum"),
      ),
      status(...(STATES[broker.state] ?? [broker.state, "neutral"])),
    ),
    h(
      "div.part",
      properties([
        ["Partitions led", leaderCount(broker)],
        ["Replicas stored", figure(broker.replicas, count, hiddenCaveat())],
        [
          "Uptime",
          figure(report && Math.floor((report.time_ms - report.started_ms) / 1000), duration),
        ],
        ["Version", report?.version ?? figure(null)],
        ["Rack", broker.rack],
      ]),
    ),
    h("div.part", traffic(report, throughput.brokers.get(broker.id))),
    h("div.part", disk(report, throughput.brokers.get(broker.id))),
    report?.memory && h("div.part", memory(report.memory)),
    h(
      "div.part",
      h("header", h("h3", "Advertised listeners")),
      broker.listeners.length
        ? properties(
            broker.listeners.map(({ name, address }) => [breakable(name), h("code", address)]),
          )
        : figure(null),
    ),
  );
}

function traffic(report, rates) {
  const row = (label, format, value) =>
    h(
      "tr",
      h("th", { scope: "row" }, label),
      ["kafka", "mqtt"].map((protocol) => h("td.number", figure(value(protocol), format))),
    );
  return h(
    "table.plain",
    h(
      "thead",
      h(
        "tr",
        h("th", h("h3", "Traffic")),
        h("th.number", chip("Kafka", "kafka")),
        h("th.number", chip("MQTT", "mqtt")),
      ),
    ),
    h(
      "tbody",
      row("Connections", count, (protocol) => report?.[protocol].connections),
      row("Records in/s", rate, (protocol) => rates?.[protocol].records_in),
      row("Bytes in", byteRate, (protocol) => rates?.[protocol].bytes_in),
      row("Bytes out", byteRate, (protocol) => rates?.[protocol].bytes_out),
    ),
  );
}

function memory({ limit_bytes: limit, kinds }) {
  const largest = kinds.filter((it) => it.used_bytes).sort((a, b) => b.used_bytes - a.used_bytes);
  const used = largest.reduce((sum, it) => sum + it.used_bytes, 0);
  const row = (it) => [it.description, figure(it.used_bytes, bytes)];
  return [
    h(
      "header",
      h("h3", "Memory"),
      h("span.actions.muted", `${bytes(used)} of ${bytes(limit)} held for clients`),
    ),
    meter(used / limit),
    properties(largest.slice(0, MEMORY_KINDS_SHOWN).map(row)),
  ];
}

function disk(report, rates) {
  const used = difference(report?.disk_total_bytes, report?.disk_free_bytes);
  const fraction = used == null ? null : used / report.disk_total_bytes;
  const tone = report?.is_disk_full ? "bad" : fraction >= DISK_WARNING_FRACTION ? "warn" : null;
  return [
    h(
      "header",
      h("h3", "Disk"),
      report?.is_disk_full && status("Full", "bad"),
      used != null &&
        h("span.actions.muted", `${bytes(used)} of ${bytes(report.disk_total_bytes)} used`),
    ),
    fraction != null && meter(fraction, tone),
    properties([
      ["Log size", figure(report?.log_bytes, bytes)],
      ["Free", figure(report?.disk_free_bytes, bytes)],
      ["Fsyncs/s", figure(rates?.fsyncs, rate)],
      [
        "Mean fsync time",
        figure(rates?.fsyncs > 0 ? rates.fsync_seconds / rates.fsyncs : null, duration),
      ],
    ]),
  ];
}
