// One topic: its key figures, and tabs for partitions, messages, consumer groups and settings.

import { HELD_BACKLOG, addressOption, healthNotices, sessionQuery } from "../cluster.js";
import { h } from "../dom.js";
import { bytes, count, difference, duration, plural, rate, sum } from "../format.js";
import { UNCOMMITTED } from "../lag.js";
import { spelled } from "../names.js";
import { perSecond } from "../rates.js";
import { choice, link, param } from "../router.js";
import { query } from "../store.js";
import { action, actionColumn } from "../ui/dialog.js";
import { figure } from "../ui/figure.js";
import { icon } from "../ui/icons.js";
import { panelLink } from "../ui/panel.js";
import { sortedTable, table } from "../ui/table.js";
import {
  apiMessage,
  chip,
  emptyState,
  groupLink,
  matchesSearch,
  noMatches,
  notice,
  pageHeader,
  pending,
  searchField,
  stats,
  tabs,
  toggle,
} from "../ui/widgets.js";
import { groupsCaveat } from "./groups.js";
import { messagesTab } from "./messages.js";
import {
  groupPositions,
  isOffline,
  isUnderMinIsr,
  isUnderReplicated,
  partitionsTab,
} from "./partitions.js";
import { mayPublishMqtt } from "./publish.js";
import { addPartitions, deleteTopic, editSetting } from "./topic_dialogs.js";
import { healthChip, topicChips } from "./topics.js";

const SOURCES = { topic: ["Topic", "kafka"], broker: ["Broker", "neutral"] };

export function topicPage() {
  const name = param("name") ?? "";
  const topic = query("topic", { name });
  const content = topic.data
    ? loadedTopic(topic)
    : [pageHeader(name), h("div.card", pending(topic))];
  return { title: name, section: "/topics", content };
}

function loadedTopic({ data: topic, earlier }) {
  const { name, partitions } = topic;
  const groups = groupsOf(topic);
  const all = [
    {
      id: "partitions",
      label: "Partitions",
      count: partitions.length,
      content: () => [keyFigures(topic, earlier), partitionsTab(topic)],
    },
    { id: "messages", label: "Messages", content: () => messagesTab(topic) },
    {
      id: "groups",
      label: "Consumer groups",
      count: groups.length,
      caveat: groupsCaveat(topic),
      content: () => groupsTab(topic, groups),
    },
    { id: "settings", label: "Settings", content: () => settingsTab(topic) },
  ];
  const current = choice(
    "tab",
    all.map(({ id }) => id),
  );
  const chips = [
    healthChip({
      offline: partitions.filter(isOffline).length,
      under_min_isr: partitions.filter(isUnderMinIsr).length,
      under_replicated: partitions.filter(isUnderReplicated).length,
    }),
    topicChips({
      ...topic,
      is_mqtt: topic.mqtt_filters?.length > 0,
      cleanup_policy: setting(topic, "cleanup.policy"),
    }),
  ];
  const text = topic.mqtt_filters?.length > 0 && [
    "Stores MQTT messages that match ",
    topic.mqtt_filters.map((filter, index) => [index > 0 && ", ", h("code", spelled(filter))]),
  ];
  const actions = !topic.is_internal && [
    topic.can_delete && action("delete", "Delete", () => deleteTopic(topic), "danger"),
    topic.can_alter && action("add-partitions", "Add partitions", () => addPartitions(topic)),
    publishButton(topic, current),
  ];
  return [
    pageHeader(name, { chips, text, actions }),
    healthNotices(HELD_BACKLOG, name),
    tabs(
      all.map((tab) => ({
        ...tab,
        href: link("/topic", { name, tab: tab.id }),
        isCurrent: tab.id === current,
      })),
    ),
    !topic.is_complete &&
      ["partitions", "groups"].includes(current) &&
      notice("warn", "A broker is unavailable, so offsets and groups may be missing."),
    h("div.tab", { key: `${current} ${name}` }, all.find(({ id }) => id === current).content()),
  ];
}

function publishButton(topic, tab) {
  // MQTT has its own ACLs, so a user without WRITE on the topic may still be allowed to publish.
  if (sessionQuery().data.mode === "read" || !(topic.can_write || mayPublishMqtt(topic)))
    return null;
  const publish =
    (topic.can_publish && topic.mqtt_filters?.length > 0) || !topic.can_write ? "mqtt" : "kafka";
  const target =
    tab === "messages"
      ? panelLink({ publish, record: null })
      : { href: link("/topic", { name: topic.name, tab: "messages", publish }) };
  return h(
    "a.button",
    { id: "publish", class: !param("publish") && "primary", ...target },
    icon("send"),
    "Publish",
  );
}

function setting(topic, name) {
  return topic.settings?.find((candidate) => candidate.name === name)?.value ?? null;
}

function keyFigures(topic, earlier) {
  const { partitions } = topic;
  const watermarks = (response) =>
    response && sum(response.partitions, (partition) => partition.high_watermark);
  const leaderBytes = ({ replicas, leader }) =>
    replicas.find(({ broker }) => broker === leader)?.bytes;
  const retentionMs = setting(topic, "retention.ms");
  const isCompactedOnly = setting(topic, "cleanup.policy") === "compact";
  return stats([
    {
      label: "Records",
      value: figure(
        sum(partitions, (partition) => difference(partition.high_watermark, partition.log_start)),
      ),
    },
    {
      label: "Records/s",
      value: figure(
        perSecond(watermarks(earlier), watermarks(topic), topic.time_ms - earlier?.time_ms),
        rate,
      ),
    },
    {
      label: "Size",
      value: figure(sum(partitions, leaderBytes), bytes),
      note: topic.tiered_bytes != null && `${bytes(topic.tiered_bytes)} in the object store`,
    },
    {
      label: "Replicas",
      value: [
        count(partitions[0]?.replicas.length),
        h("small", ` min ISR ${count(partitions[0]?.min_isr)}`),
      ],
    },
    {
      label: "Retention",
      value: isCompactedOnly
        ? "By key"
        : retentionMs === "-1"
          ? "Unlimited"
          : figure(retentionMs && retentionMs / 1000, duration),
    },
  ]);
}

function groupsOf(topic) {
  const positions = new Map();
  for (const position of topic.partitions.flatMap(groupPositions)) {
    if (!positions.has(position.group)) positions.set(position.group, []);
    positions.get(position.group).push(position);
  }
  return [...positions].map(([group, own]) => ({
    group,
    partitions: own.length,
    lag: sum(own, ({ lag }) => lag),
    caveat: own.length < topic.partitions.length && UNCOMMITTED,
  }));
}

function groupsTab(topic, groups) {
  const columns = [
    {
      id: "name",
      title: "Group",
      isWide: true,
      sort: ({ group }) => group,
      cell: ({ group }) => groupLink(group),
    },
    {
      title: "Partitions with an offset",
      isNumber: true,
      cell: ({ partitions }) => count(partitions),
    },
    {
      id: "lag",
      title: "Lag",
      isNumber: true,
      sort: ({ lag }) => lag,
      cell: ({ lag, caveat }) => figure(lag, count, caveat),
    },
  ];
  return h(
    "section.card",
    groups.length
      ? sortedTable(columns, groups, ({ group }) => group, "name")
      : emptyState({
          icon: "groups",
          title: groupsCaveat(topic) ? "No consumer groups are known" : "No consumer groups",
          text: "A group appears here when it commits an offset for this topic. Groups that you may not describe are hidden.",
          commands: [
            `highwater consume ${topic.name} --group example --offset start${addressOption("kafka")}`,
          ],
        }),
  );
}

function settingsTab(topic) {
  const { settings } = topic;
  if (!settings) {
    return h(
      "section.card",
      emptyState({
        icon: "lock",
        title: "Not authorized",
        text: "Settings need DESCRIBE_CONFIGS on the topic.",
      }),
    );
  }
  const listed = settings.filter(({ source }) => source !== "default" || param("changed") !== "1");
  const found = listed.filter(({ name, description }) => matchesSearch(`${name} ${description}`));
  const columns = [
    {
      title: "Setting",
      isWide: true,
      cell: ({ name, description }) => [
        h("code.name", name),
        h("p.description", apiMessage(description)),
      ],
    },
    {
      title: "Value",
      cell: (one) => [
        one.value ? h("code.clipped", one.value) : h("span.absent", "none"),
        h("div.muted.gloss", readable(one)),
      ],
    },
    {
      title: "Source",
      hint: "Where the value is set: on this topic, on the broker, or nowhere",
      cell: ({ source }) =>
        SOURCES[source] ? chip(...SOURCES[source]) : h("span.muted", "Default"),
    },
    ...actionColumn(topic.can_alter_configs, (one) => [
      ["edit", `Change ${one.name}`, () => editSetting(topic, one)],
    ]),
  ];
  return h(
    "section.card",
    h(
      "div.toolbar",
      searchField("Search settings"),
      toggle("changed", "Hide defaults"),
      h("span.summary", plural(found.length, "setting")),
    ),
    found.length
      ? table(columns, found, ({ name }) => name)
      : listed.length
        ? noMatches("settings")
        : emptyState({ icon: "check", title: "All settings have their default value" }),
  );
}

// A duration or size in larger units, where that helps.
function readable({ name, value }) {
  const number = Number(value);
  if (!/\.(ms|bytes)$/.test(name)) return null;
  if (number === -1 || number > Number.MAX_SAFE_INTEGER) return "unlimited";
  if (!(number >= 1000)) return null;
  return name.endsWith(".ms") ? duration(number / 1000) : bytes(number);
}
