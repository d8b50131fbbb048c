// The links to other Kafka clusters, and the sites that push to this one.
// Only the command line changes them.

import { HELD_BACKLOG, healthNotices } from "../cluster.js";
import { h } from "../dom.js";
import { count, duration } from "../format.js";
import { HIDDEN, UNREPORTED, figure, status } from "../ui/figure.js";
import { adminQuery, listPage } from "../ui/list.js";
import { apiMessage, notice } from "../ui/widgets.js";
import { sitesCard } from "./sites.js";

const PROBLEMS_MAX = 5;
const STATES = {
  running: ["Running", "ok"],
  incomplete: ["Incomplete", "neutral"],
  blocked: ["Blocked", "bad"],
  paused: ["Paused", "bad"],
  failing: ["Failing", "bad"],
};

export function linksPage() {
  const source = adminQuery("links");
  const rows = source.data?.links;
  const sites = adminQuery("sites");
  const page = listPage({
    title: "Links",
    text: "A link pushes topics to another Kafka cluster, or mirrors its topics with equal offsets.",
    isReadOnly: true,
    notices: rows?.length > 0 && healthNotices(HELD_BACKLOG),
    noun: "link",
    source,
    rows,
    key: ({ name, bootstrap, options }) =>
      [name, bootstrap, options.topics, options.prefix].join(" "),
    searched: ({ partitions }) => partitions.map(({ topic }) => topic),
    columns: [
      { title: "Link", cell: ({ name }) => h("b.clipped", name) },
      { title: "State", cell: stateChip },
      {
        title: "Lag",
        isNumber: true,
        hint: "The offsets that are not copied yet",
        cell: (row) => figure(row.lag_records, count, lagCaveat(row)),
      },
      {
        title: "Behind",
        isNumber: true,
        hint: "How long the oldest record that is not copied may have waited",
        cell: (row) => figure(Math.floor(row.lag_ms / 1000), duration, lagCaveat(row)),
      },
      {
        title: "Missed",
        isNumber: true,
        hint: "The offsets that were deleted before they were copied",
        cell: (row) => figure(row.missed_count, count, totalsCaveat(row)),
      },
      {
        title: "Skipped",
        isNumber: true,
        hint: "The rejected records that an operator has skipped",
        cell: (row) => figure(row.skipped_count, count, totalsCaveat(row)),
      },
      {
        title: "Partitions",
        isNumber: true,
        cell: (row) => figure(row.partition_count, count, partitionsCaveat(row)),
      },
      {
        title: "Other cluster",
        cell: ({ direction, bootstrap }) =>
          h("div.clipped", direction === "push" ? "to " : "from ", h("code", bootstrap.join(", "))),
      },
      {
        title: "Topics",
        isWide: true,
        cell: ({ options: { topics, prefix } }) => [
          h("code", topics),
          prefix && h("div.muted", "with the prefix ", h("code", prefix)),
        ],
      },
    ],
    empty: {
      icon: "links",
      title: "No links",
      text: apiMessage("`highwater link add --help` shows how to add one."),
    },
  });
  // At a centre, an empty list of links would push the sites down, and deny a search's matches.
  if (rows?.length === 0 && sites.data?.sites.length > 0)
    return { ...page, content: [page.content[0], sitesCard(sites, true)] };
  const notices = rows?.map(problems);
  return { ...page, content: [...page.content, notices, rows && sitesCard(sites, false)] };
}

function partitionsCaveat({ is_restricted, direction, state }) {
  if (is_restricted) return HIDDEN;
  const isCutOff = direction === "pull" && ["failing", "paused"].includes(state);
  return isCutOff && "The other cluster is not read";
}

function totalsCaveat(row) {
  return partitionsCaveat(row) || (row.unreported_count > 0 && UNREPORTED);
}

function lagCaveat(row) {
  return totalsCaveat(row) || (!row.is_lag_exact && "The lag of a partition is unknown");
}

function stateChip(row) {
  if (row.state === "running" && row.partition_count === 0 && !row.is_restricted)
    return status("No topics", "warn");
  const [text, tone] = STATES[row.state] ?? [];
  return status(text, tone, totalsCaveat(row));
}

function problems({ name, is_healthy, problems: all }) {
  const more = all.length - PROBLEMS_MAX;
  const line = ({ subject, message }) =>
    h("div", h("b", `${name}, ${subject}: `), apiMessage(message));
  return (
    all.length > 0 &&
    notice(
      is_healthy ? "info" : "warn",
      all.slice(0, PROBLEMS_MAX).map(line),
      more > 0 &&
        h("div", apiMessage(`\`highwater link status ${name}\` shows ${count(more)} more.`)),
    )
  );
}
