// The list of topics.

import { HELD_BACKLOG, addressOption, healthNotices, hiddenCaveat, may, metadataCaveat } from "../cluster.js";
import { h } from "../dom.js";
import { bytes, count, rate } from "../format.js";
import { topicsWithRates } from "../rates.js";
import { link, param } from "../router.js";
import { query } from "../store.js";
import { action } from "../ui/dialog.js";
import { figure, status, tally } from "../ui/figure.js";
import { icon } from "../ui/icons.js";
import { sortedTable } from "../ui/table.js";
import {
  chip,
  emptyState,
  matchesSearch,
  noMatches,
  pageHeader,
  pending,
  searchField,
  toggle,
  topicLink,
} from "../ui/widgets.js";
import { createTopic } from "./topic_dialogs.js";

const numberColumn = (id, title, field, format, hint) => ({
  id,
  title,
  hint,
  isNumber: true,
  sort: (topic) => topic[field],
  cell: (topic) => figure(topic[field], format),
});

const COLUMNS = [
  {
    id: "name",
    title: "Topic",
    isWide: true,
    sort: (topic) => topic.name,
    cell: (topic) => h("div.line", topicLink(topic.name), topicChips(topic)),
  },
  // Offline partitions sort before any number of under-replicated ones.
  {
    id: "health",
    title: "Health",
    hint: "An offline partition has no leader. An under-replicated one has a replica that is not in sync",
    sort: (topic) => topic.offline * 1e6 + topic.under_replicated,
    cell: healthChip,
  },
  numberColumn("partitions", "Partitions", "partitions", count),
  numberColumn(
    "replicas",
    "Replicas",
    "replication_factor",
    count,
    "The replication factor: how many brokers store each partition",
  ),
  numberColumn(
    "records",
    "Records",
    "records",
    count,
    "High watermark minus log start offset. A compacted topic may have fewer",
  ),
  numberColumn(
    "rate",
    "Records/s",
    "rate",
    rate,
    "Growth of the high watermarks over the last ten seconds",
  ),
  numberColumn(
    "size",
    "Size",
    "bytes",
    bytes,
    "The size of one copy on disk, measured at the leaders",
  ),
  {
    title: h("span.hidden", "Messages"),
    isControls: true,
    cell: ({ name }) =>
      h(
        "a.icon-button",
        {
          href: link("/topic", { name, tab: "messages" }),
          title: "Browse messages",
          "aria-label": `Browse the messages of ${name}`,
        },
        icon("messages"),
      ),
  },
];

export function topicsPage() {
  const topics = query("topics");
  const all = topics.data && topicsWithRates(topics);
  const listed = all?.filter((topic) => !topic.is_internal || param("internal") === "1");
  const found = listed?.filter((topic) => matchesSearch(topic.name));
  const content = [
    pageHeader("Topics", { actions: may("create_topics") && action("create", "Create topic", createTopic, "primary") }),
    healthNotices(HELD_BACKLOG),
    h(
      "section.card",
      h(
        "div.toolbar",
        searchField("Search topics"),
        toggle("internal", "Internal topics"),
        found && h("span.summary", tally(found.length, "topic", hiddenCaveat())),
      ),
      !all
        ? pending(topics)
        : found.length
          ? sortedTable(COLUMNS, found, (topic) => topic.name, "name")
          : listed.length
            ? noMatches("topics")
            : noTopics(),
    ),
  ];
  return { title: "Topics", section: "/topics", content };
}

/** The labels after the name of a topic. */
export function topicChips(topic) {
  return [
    topic.is_mqtt && chip("MQTT", "mqtt", "Stores MQTT messages"),
    topic.is_internal && chip("internal"),
    topic.cleanup_policy?.includes("compact") &&
      chip("compacted", "neutral", `cleanup.policy=${topic.cleanup_policy}`),
  ];
}

/** The worst state of a topic's partitions. */
export function healthChip({ offline, under_replicated, under_min_isr }) {
  if (offline == null || under_replicated == null || metadataCaveat()) return status();
  if (offline > 0) return status(`${count(offline)} offline`, "bad");
  if (under_min_isr > 0) return status(`${count(under_min_isr)} refusing acks=all`, "bad");
  if (under_replicated > 0) return status(`${count(under_replicated)} under-replicated`, "warn");
  return status("In sync", "ok");
}

/** @returns {string} The title of an empty list of topics. */
export function noTopicsTitle() {
  return hiddenCaveat() ? "No topics that you may see" : "No topics yet";
}

function noTopics() {
  return emptyState({
    icon: "topics",
    title: noTopicsTitle(),
    text: "Create a topic and write a record. Topics that you may not describe are not listed.",
    commands: [
      `highwater topic create orders --partitions 3${addressOption("kafka")}`,
      `echo hello | highwater produce orders${addressOption("kafka")}`,
    ],
  });
}
