// The links to other Kafka clusters, and the sites that push to this one.
// Only the command line changes them.

import { h } from "../dom.js";
import { count, duration } from "../format.js";
import { adminQuery, listPage } from "../ui/list.js";
import { apiMessage, figure, notice, status } from "../ui/widgets.js";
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
    noun: "link",
    source,
    rows,
    key: ({ name, bootstrap }) => `${name} ${bootstrap}`,
    columns: [
      { title: "Link", cell: ({ name }) => h("b.clipped", name) },
      { title: "State", cell: ({ state }) => status(...STATES[state]) },
      {
        title: "Lag",
        isNumber: true,
        hint: "The offsets that are not copied yet",
        cell: (row) => figure(lag(row)),
      },
      {
        title: "Behind",
        isNumber: true,
        hint: "How long the oldest record that is not copied may have waited",
        cell: ({ lag_ms }) => figure(duration(Math.floor(lag_ms / 1000))),
      },
      {
        title: "Missed",
        isNumber: true,
        hint: "The offsets that were deleted before they were copied",
        cell: (row) => figure(count(row.missed_count)),
      },
      { title: "Partitions", isNumber: true, cell: (row) => figure(count(row.partition_count)) },
      {
        title: "Other cluster",
        cell: ({ direction, bootstrap }) =>
          h("div.clipped", direction === "push" ? "to " : "from ", h("code", bootstrap.join(", "))),
      },
      {
        title: "Topics",
        isWide: true,
        cell: ({ options }) => h("code", options.topics),
      },
    ],
    empty: {
      icon: "links",
      title: sites.data?.sites.length ? "No links of its own" : "No links",
      text: apiMessage("`highwater link add --help` shows how to add one."),
    },
  });
  return { ...page, content: [...page.content, rows?.map(problems), rows && sitesCard(sites)] };
}

function lag({ lag_records, is_lag_exact }) {
  if (is_lag_exact) return count(lag_records);
  return lag_records ? `≥ ${count(lag_records)}` : count(null);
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
