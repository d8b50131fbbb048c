// The rules that map MQTT topic names to Kafka topics.

import { get, post } from "../api.js";
import { mayChangePrivileged } from "../cluster.js";
import { h } from "../dom.js";
import { spelled } from "../names.js";
import { action, actionColumn, optionalNumber } from "../ui/dialog.js";
import { adminQuery, listPage } from "../ui/list.js";
import { chip, topicLink } from "../ui/widgets.js";

export function rulesPage() {
  const source = adminQuery("rules");
  const { data } = source;
  const rules = data && [
    ...data.rules,
    { filter: null, topic: data.default_topic, hashed_levels: [] },
  ];
  return listPage({
    title: "Mapping rules",
    text: "The first rule that matches an MQTT topic name selects its Kafka topic.",
    actions: mayChangePrivileged() && action("create", "Add rule", () => setRule(null), "primary"),
    warning:
      data?.pending.length > 0 &&
      `Earlier rules still apply to these unavailable partitions: ${data.pending.map((one) => one.join("-")).join(", ")}.`,
    noun: "rule",
    source,
    rows: rules?.map((rule, index) => ({ ...rule, position: index + 1 })),
    key: ({ filter, topic }) => `${filter ?? ""} ${topic}`,
    columns: [
      { title: "Position", isNumber: true, cell: ({ position }) => position },
      {
        title: "MQTT topic filter",
        isWide: true,
        cell: ({ filter }) =>
          filter ? h("code", spelled(filter)) : h("span.absent", "any other name"),
      },
      { title: "Kafka topic", isWide: true, cell: ({ topic }) => topicLink(topic) },
      {
        title: "Kind",
        hint: "Store writes MQTT messages to the Kafka topic. Expose sends its records to MQTT subscribers",
        cell: ({ expose }) => (expose ? chip("expose", "kafka") : chip("store", "mqtt")),
      },
      {
        title: "Hashed levels",
        hint: "The levels of the MQTT topic name that select the partition",
        cell: (rule) => !rule.expose && (rule.hashed_levels.join(", ") || h("span.absent", "all")),
      },
      ...actionColumn(mayChangePrivileged(), (rule) =>
        rule.filter
          ? [
              ["edit", `Edit ${rule.filter}`, () => setRule(rule)],
              ["delete", `Delete ${rule.filter}`, () => deleteRule(rule)],
            ]
          : [],
      ),
    ],
  });
}

function setRule(rule) {
  return {
    title: rule ? `Edit the rule for ${spelled(rule.filter)}` : "Add a mapping rule",
    label: "Save",
    text: "Stored messages are not moved.",
    values: {
      kind: rule?.expose ? "expose" : "store",
      filter: rule?.expose ? rule.filter.slice(0, -`/${rule.topic}/#`.length) : rule?.filter,
      topic: rule?.topic,
      levels: rule?.hashed_levels.join(","),
      position: rule?.position,
    },
    fields: ({ kind }) => [
      !rule && {
        name: "kind",
        label: "Kind",
        options: [
          ["store", "Store MQTT messages in a Kafka topic"],
          ["expose", "Expose a Kafka topic to subscribers as PREFIX/TOPIC/KEY"],
        ],
      },
      {
        name: "filter",
        isName: true,
        label: kind === "store" ? "MQTT topic filter" : "Prefix",
        placeholder: kind === "store" ? "sensors/#" : "kafka",
        required: true,
        disabled: rule !== null,
        isHalf: true,
      },
      { name: "topic", label: "Kafka topic", required: true, disabled: rule?.expose, isHalf: true },
      {
        name: "position",
        label: "Position",
        type: "number",
        min: 1,
        placeholder: "Before the first broader rule",
        isHalf: true,
      },
      kind === "store" && {
        name: "levels",
        label: "Hashed levels",
        placeholder: "All",
        pattern: "\\d+(, *\\d+)*",
        hint: "They select the partition, such as `1,2`.",
        isHalf: true,
      },
    ],
    submit: async ({ kind, filter, topic, levels, position }) =>
      post("admin/rules/set", {
        filter,
        topic,
        expose: kind === "expose",
        hashed_levels: levels ? levels.split(",").map(Number) : [],
        position:
          rule && Number(position) === rule.position
            ? await presentPosition(rule)
            : optionalNumber(position),
        expected: rule?.text ?? null,
      }),
    done: (_, { position }) => `Saved the rule at position ${position}.`,
    warnings: ({ warnings }) => warnings,
  };
}

/**
 * Where a rule is now. Rules may have been added or moved since its dialog was opened, and its
 * old position would undo that.
 * @param {{filter: string}} rule
 * @returns {Promise<?number>} null if the rule is gone.
 */
async function presentPosition({ filter }) {
  const { rules } = await get("admin/rules");
  return rules.findIndex((/** @type {{filter: string}} */ one) => one.filter === filter) + 1 || null;
}

function deleteRule({ filter, topic, text }) {
  return {
    title: `Delete the rule for ${spelled(filter)}`,
    label: "Delete",
    isDangerous: true,
    text: `The next matching rule then applies to new messages. The Kafka topic ${topic} is kept.`,
    submit: () => post("admin/rules/delete", { filter, expected: text }),
    done: () => "Deleted the rule.",
    warnings: ({ warnings }) => warnings,
  };
}
