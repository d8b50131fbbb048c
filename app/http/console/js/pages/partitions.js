// The partitions of a topic. Each replica and each consumer group is a bar on one scale of offsets.

import { metadataCaveat } from "../cluster.js";
import { h } from "../dom.js";
import { bytes, count, difference } from "../format.js";
import { splitLag } from "../lag.js";
import { link, linkHere, param } from "../router.js";
import { certainTone, figure, figureText, status } from "../ui/figure.js";
import { explanations, paged, sorted, tableFrame } from "../ui/table.js";
import { chip, emptyState, groupLink, toggle } from "../ui/widgets.js";

const PAGE_LEN = 20;
// Further groups of a partition are shown on request.
const GROUPS_SHOWN = 3;
const TABLE_PX = 880;
const NUMBER_TITLES = ["Log start", "High watermark", "Log end", "Size"];
const TERMS = [
  ["ISR", "The brokers whose replica is in sync with the leader"],
  ["Epoch", "The leader epoch, which increases when a leader is elected"],
  ["Log start", "The first offset that is not deleted"],
  ["High watermark", "The offset up to which the ISR has the records, and consumers can read"],
  ["Log end", "The offset that the replica's next record gets"],
  ["Lag", "The records after the offset that the group has committed"],
];
const LEGEND = [
  ["committed", "Log start to high watermark"],
  ["uncommitted", "High watermark to log end"],
  ["position", "Group's committed offset"],
  ["lag", "Lag"],
];

export function isOffline(partition) {
  return partition.leader == null || partition.leader < 0;
}

export function isUnderReplicated(partition) {
  return partition.replicas.some((replica) => !replica.is_in_sync);
}

export function isUnderMinIsr({ replicas, min_isr }) {
  return replicas.filter((replica) => replica.is_in_sync).length < min_isr;
}

/** The groups of a partition, each with `lag` and `deleted` as in `splitLag`. */
export function groupPositions(partition) {
  return partition.groups.map((group) => ({ ...group, ...splitLag({ ...partition, ...group }) }));
}

export function partitionsTab(topic) {
  const listed = topic.partitions.filter(
    (partition) =>
      param("unhealthy") !== "1" || isOffline(partition) || isUnderReplicated(partition),
  );
  const { items, footer } = paged(listed, PAGE_LEN);
  return h(
    "section.card",
    h(
      "div.toolbar",
      toggle("unhealthy", "Unhealthy only"),
      h(
        "ul.legend",
        LEGEND.map(([name, label]) => h("li", h("i", { class: name }), label)),
      ),
    ),
    listed.length === 0
      ? metadataCaveat()
        ? emptyState({ icon: "warning", title: "The state of the partitions is unknown" })
        : emptyState({ icon: "check", title: "All partitions are in sync" })
      : tableFrame(
          TABLE_PX,
          h(
            "table.partitions",
            h(
              "thead",
              h(
                "tr",
                h("th", "Partition"),
                h("th", "Replica or group"),
                h("th.wide", "Offsets"),
                NUMBER_TITLES.map((title) => h("th.number", title)),
              ),
            ),
            items.map((partition) => partitionRows(topic, partition)),
          ),
        ),
    listed.length > 0 && explanations(TERMS),
    footer,
  );
}

/** The bar of a group on a scale from `scale.start` to `scale.end`. */
export function groupBar(scale, { log_start, committed, high_watermark }) {
  if (committed == null || high_watermark == null) return h("div.bar.unknown");
  return h(
    "div.bar.group",
    {
      role: "img",
      "aria-label": `Committed offset ${committed}, high watermark ${high_watermark}`,
    },
    segment(scale, "consumed", log_start, committed),
    segment(scale, "lag", committed, high_watermark),
    h("i.position", {
      style: { left: percent(scale, committed) },
      title: `Committed offset ${count(committed)}`,
    }),
  );
}

/** The scale that contains all known `offsets`. */
export function scaleOf(offsets) {
  const known = offsets.filter((offset) => offset != null);
  known.sort(difference);
  return { start: known[0], end: known.at(-1) };
}

function percent({ start, end }, to, from = start) {
  const length = difference(end, start);
  return `${length > 0 ? (100 * difference(to, from)) / length : 0}%`;
}

// A segment has a minimum width, so that one record in a million is visible. It grows to the left.
function segment(scale, name, from, to) {
  if (!(difference(to, from) > 0)) return null;
  const style = {
    right: `calc(100% - ${percent(scale, to)})`,
    width: percent(scale, to, from),
  };
  return h("i", { class: name, style, title: `${count(from)} to ${count(to)}` });
}

function partitionRows(topic, partition) {
  const scale = scaleOf([
    partition.log_start,
    partition.log_end,
    ...partition.replicas.flatMap((replica) => [replica.log_start, replica.log_end]),
    ...partition.groups.map((group) => group.committed),
  ]);
  const isExpanded = param("expand") === String(partition.partition);
  const hiddenCount = isExpanded ? 0 : partition.groups.length - GROUPS_SHOWN;
  // The groups with the most lag are selected, but ordered by name so that rows do not swap.
  const all = groupPositions(partition);
  const groups = hiddenCount > 0 ? sorted(all, ({ lag }) => lag, true).slice(0, GROUPS_SHOWN) : all;
  const rows = [
    ...partition.replicas.map((replica) => [
      `replica ${replica.broker}`,
      replicaCells(partition, replica, scale),
    ]),
    ...sorted(groups, ({ group }) => group).map((group) => [
      `group ${group.group}`,
      groupCells(partition, group, scale),
    ]),
  ];
  if (hiddenCount > 0) {
    rows.push([
      "more",
      h(
        "td",
        { colspan: 6 },
        h(
          "a.more",
          { href: linkHere({ expand: partition.partition }) },
          `Show ${count(hiddenCount)} more`,
        ),
      ),
    ]);
  }
  return h(
    "tbody",
    { key: partition.partition },
    rows.map(([key, cells], index) =>
      h(
        "tr",
        { key },
        index === 0 &&
          h("th", { scope: "rowgroup", rowspan: rows.length }, summary(topic, partition)),
        cells,
      ),
    ),
  );
}

function summary(topic, partition) {
  const href = link("/topic", {
    name: topic.name,
    tab: "messages",
    partition: partition.partition,
  });
  const problem = isOffline(partition)
    ? status("Offline", "bad")
    : isUnderMinIsr(partition) && status("Under min ISR", "bad");
  return [
    h(
      "div.line",
      h("a.name", { href, title: "Browse the messages of this partition" }, partition.partition),
      h("span.muted", { title: "Leader epoch" }, `epoch ${count(partition.leader_epoch)}`),
    ),
    h(
      "div.line.isr",
      h("span.muted", "ISR"),
      partition.replicas.map(({ broker, is_in_sync }) =>
        chip(
          broker,
          is_in_sync ? certainTone("ok", metadataCaveat()) : "bad struck",
          `Broker ${broker} is ${is_in_sync ? "in" : "not in"} the ISR`,
        ),
      ),
    ),
    problem && h("div.line", problem),
    partition.last_stable != null &&
      difference(partition.last_stable, partition.high_watermark) < 0 &&
      h(
        "div.line.muted",
        { title: "Last stable offset: a transaction is open from here" },
        `LSO ${count(partition.last_stable)}`,
      ),
  ];
}

function replicaCells(partition, replica, scale) {
  const { broker, log_start, high_watermark, log_end } = replica;
  const label = `Log start ${count(log_start)}, high watermark ${count(high_watermark)}, log end ${count(log_end)}`;
  return [
    h(
      "td",
      h(
        "div.line",
        `Broker ${broker}`,
        broker === partition.leader
          ? chip("leader", "kafka")
          : !replica.is_in_sync && chip("out of sync", "bad"),
      ),
    ),
    h(
      "td.wide",
      log_end == null
        ? h("div.bar.unknown", { title: "The broker did not report its offsets" })
        : h(
            "div.bar",
            { class: broker !== partition.leader && "follower", role: "img", "aria-label": label },
            segment(scale, "committed", log_start, high_watermark),
            segment(scale, "uncommitted", high_watermark, log_end),
          ),
    ),
    [figure(log_start), figure(high_watermark), figure(log_end), figure(replica.bytes, bytes)].map(
      (cell, index) => h("td.number", { "data-label": NUMBER_TITLES[index] }, cell),
    ),
  ];
}

function groupCells(partition, { group, committed, lag, deleted }, scale) {
  return [
    h("td", h("div.line.group-name", groupLink(group))),
    h("td.wide", groupBar(scale, { ...partition, committed })),
    h("td.number.muted", { colspan: 2 }, `committed ${count(committed)}`),
    h(
      "td.number",
      { colspan: 2, class: lag > 0 || deleted > 0 ? "lagging" : "muted" },
      `lag ${figureText(lag)}`,
      deleted > 0 && h("div", `${count(deleted)} deleted`),
    ),
  ];
}
