// Plans a rebalance or the decommissioning of brokers, and shows its progress.

import { get, post } from "../api.js";
import { clusterQuery, hiddenCaveat, may } from "../cluster.js";
import { h } from "../dom.js";
import { byteRate, bytes, count, plural, shortTimestamp } from "../format.js";
import { query } from "../store.js";
import { action } from "../ui/dialog.js";
import { figure, status } from "../ui/figure.js";
import { modeNotice } from "../ui/list.js";
import { paged, table } from "../ui/table.js";
import {
  apiMessage,
  card,
  chip,
  emptyState,
  meter,
  notice,
  pageHeader,
  pending,
  properties,
  topicLink,
} from "../ui/widgets.js";
import { leaderCount } from "./brokers.js";

const MOVE_COLUMNS = [
  { title: "Moving", isWide: true, cell: ({ topic }) => topicLink(topic) },
  { title: "Partition", isNumber: true, cell: ({ partition }) => partition },
  {
    title: "Replicas",
    isNumber: true,
    cell: ({ from, to }) => `${from.join(", ")} → ${to.join(", ")}`,
  },
  { title: "Size", isNumber: true, cell: (move) => figure(move.bytes, bytes) },
];
const PHASES = {
  moving_replicas: ["Moving replicas", "info"],
  removing_brokers: ["Removing brokers", "info"],
  electing_leaders: ["Electing leaders", "info"],
  completed: ["Completed", "ok"],
  cancelled: ["Cancelled", "neutral"],
};

export function rebalancePage() {
  const source = query("admin/rebalance");
  const last = source.data?.rebalance;
  const brokers = clusterQuery().data?.brokers;
  const actions = may("alter") && [
    isRunning(last) && action("cancel", "Cancel rebalance", cancel, "danger"),
    action("decommission", "Decommission brokers", () => start(true, last), "danger"),
    action("rebalance", "Plan a rebalance", () => start(false, last), "primary"),
  ];
  const content = [
    pageHeader("Rebalance", {
      text: "Spreads replicas and leaders evenly while the cluster serves clients.",
      actions: source.data && actions,
    }),
    modeNotice(),
    last?.blocked_by && notice("warn", apiMessage(last.blocked_by)),
    brokers && distribution(brokers),
    last
      ? progress(last)
      : h(
          "section.card",
          source.data
            ? emptyState({
                icon: "rebalance",
                title: "No rebalance has run",
                text: "Rebalance after adding a broker. You see the plan before anything moves.",
              })
            : pending(source),
        ),
  ];
  return { title: "Rebalance", section: "/rebalance", content };
}

function isRunning(run) {
  return Boolean(run) && !["completed", "cancelled"].includes(run.phase);
}

function distribution(brokers) {
  const most = Math.max(1, ...brokers.map(({ replicas }) => replicas));
  const columns = [
    {
      title: "Broker",
      cell: ({ id, state }) =>
        h("div.line", h("b", `Broker ${id}`), state !== "up" && chip(state, "warn")),
    },
    {
      title: h("span.hidden", "Share of the replicas"),
      isWide: true,
      cell: ({ replicas }) => meter(replicas / most),
    },
    { title: "Replicas", isNumber: true, cell: (row) => figure(row.replicas, count, hiddenCaveat()) },
    { title: "Leaders", isNumber: true, cell: leaderCount },
    { title: "Log size", isNumber: true, cell: (row) => figure(row.status?.log_bytes, bytes) },
  ];
  return h(
    "section.card.distribution",
    table(columns, brokers, ({ id }) => id),
  );
}

function progress(run) {
  const fraction = run.bytes_total
    ? run.bytes_done / run.bytes_total
    : run.moves_done / run.moves_total;
  const { items, footer } = paged(run.moving);
  return card(
    `Rebalance ${run.id}`,
    h("div.line", run.is_automatic && chip("automatic"), status(...PHASES[run.phase])),
    h(
      "div.part",
      isRunning(run) && meter(fraction),
      properties([
        ["Partitions", `${count(run.moves_done)} of ${count(run.moves_total)} moved`],
        ["Copied", `${bytes(run.bytes_done)} of ${bytes(run.bytes_total)}`],
        ["Throttle", run.throttle ? `${byteRate(run.throttle)} per broker` : "None"],
        [
          "Removes",
          run.decommission.length > 0 && run.decommission.map((id) => `Broker ${id}`).join(", "),
        ],
        ["Started", shortTimestamp(run.started_ms)],
      ]),
    ),
    items.length > 0 &&
      table(MOVE_COLUMNS, items, ({ topic, partition }) => `${topic} ${partition}`),
    footer,
  );
}

function start(isDecommission, last) {
  const kept = isRunning(last) && last.throttle;
  return {
    title: "Rebalance the cluster",
    label: "Start",
    text: "Nothing moves until you confirm the plan.",
    ...(isDecommission && {
      title: "Decommission brokers",
      label: "Decommission",
      isDangerous: true,
      confirm: "decommission",
      text: "Their replicas move to the other brokers, and they leave the cluster. They can only rejoin with an empty data directory.",
    }),
    fields: () => [
      isDecommission && {
        name: "brokers",
        label: "Broker ids",
        required: true,
        pattern: "\\d+(, *\\d+)*",
        hint: "Separated by commas.",
        isHalf: true,
      },
      {
        name: "throttle",
        label: "Throttle",
        placeholder: kept ? `Keep ${byteRate(kept)}` : "No limit",
        hint: `Per broker and second, such as \`50MiB\`.${kept ? " To lift the throttle, cancel the running rebalance first." : ""}`,
        isHalf: true,
      },
    ],
    plan: ({ brokers }) => get("admin/rebalance/plan", { decommission: brokers }),
    preview,
    submit: async ({ throttle }, plan) => {
      const { id } = await post("admin/rebalance/start", {
        decommission: plan.brokers.filter((one) => one.is_removed).map((one) => one.id),
        throttle: throttle || null,
      });
      // Without a throttle, a rebalance that was already running keeps its own.
      const now = throttle ? null : await get("admin/rebalance").catch(() => null);
      return { id, keptThrottle: isRunning(now?.rebalance) && now.rebalance.throttle };
    },
    done: (_, { id }) => `${id === last?.id ? "Changed" : "Started"} rebalance ${id}.`,
    warnings: ({ keptThrottle }) =>
      keptThrottle ? [`Its throttle of ${byteRate(keptThrottle)} stays.`] : [],
  };
}

function preview(plan) {
  const column = (title, name, format) => ({
    title,
    isNumber: true,
    cell: ({ [name]: [before, after] }) =>
      before === after
        ? format(after)
        : [h("span.muted", `${format(before)} → `), h("b", format(after))],
  });
  const columns = [
    {
      title: "Broker",
      isWide: true,
      cell: ({ id, rack, is_removed }) =>
        h(
          "div.line",
          `Broker ${id}`,
          rack && h("span.muted", rack),
          is_removed && chip("removed", "bad"),
        ),
    },
    column("Replicas", "replicas", count),
    column("Leaders", "leaders", count),
    column("Size", "bytes", bytes),
  ];
  return [
    h(
      "div.whole",
      table(columns, plan.brokers, ({ id }) => id),
    ),
    notice(
      "info",
      plan.move_count + plan.election_count === 0
        ? "No partition needs to move."
        : `The plan copies ${plural(plan.copy_count, "replica")} (${bytes(plan.copy_bytes)}) and changes ${plural(plan.election_count, "leader")}.`,
    ),
    plan.warnings.map((text) => notice("warn", apiMessage(text))),
  ];
}

function cancel() {
  return {
    title: "Cancel the rebalance",
    label: "Stop moving",
    isDangerous: true,
    text: "Finished moves are kept. The other partitions stay on their previous brokers.",
    submit: () => post("admin/rebalance/cancel"),
    done: (_, { was_running }) =>
      was_running ? "Cancelled the rebalance." : "The rebalance had already ended.",
  };
}
