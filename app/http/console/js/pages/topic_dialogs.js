// The dialogs that create, alter and delete a topic.

import { post } from "../api.js";
import { difference, plural, sum } from "../format.js";
import { link } from "../router.js";
import { optionalNumber } from "../ui/dialog.js";
import { apiMessage } from "../ui/widgets.js";

const UNITS_HINT = "Durations and sizes may have units, as in `7d` and `10GiB`.";

export function createTopic() {
  const number = { type: "number", min: 1, placeholder: "The broker's default", isHalf: true };
  return {
    title: "Create a topic",
    label: "Create",
    fields: () => [
      { name: "name", label: "Name", required: true },
      { name: "partitions", label: "Partitions", ...number },
      { name: "replicas", label: "Replication factor", ...number },
      {
        name: "settings",
        label: "Settings",
        rows: 3,
        placeholder: "retention.ms=7d",
        hint: `One \`KEY=VALUE\` per line. ${UNITS_HINT}`,
      },
    ],
    submit: ({ name, partitions, replicas, settings = "" }) =>
      post("admin/topics/create", {
        name,
        partitions: optionalNumber(partitions),
        replication_factor: optionalNumber(replicas),
        settings: parseSettings(settings),
      }),
    done: ({ name }) => `Created the topic \`${name}\`.`,
  };
}

export function addPartitions({ name, id, partitions }) {
  return {
    title: `Add partitions to ${name}`,
    label: "Add partitions",
    isDangerous: true,
    text: "Partitions cannot be removed again. Keys then map to other partitions, and existing records are not moved.",
    values: { partitions: String(partitions.length + 1) },
    fields: () => [
      {
        name: "partitions",
        label: `New total (now ${partitions.length})`,
        type: "number",
        min: partitions.length + 1,
        required: true,
      },
    ],
    submit: (values) =>
      post("admin/topics/alter", { name, id, partitions: Number(values.partitions) }),
    done: (values) => `The topic now has ${values.partitions} partitions.`,
  };
}

export function editSetting({ name, id }, setting) {
  const alter = ({ source, value }, dry_run) =>
    post("admin/topics/alter", {
      name,
      id,
      settings: { [setting.name]: source === "topic" ? value : null },
      expected: { [setting.name]: setting.source === "topic" ? setting.value : null },
      dry_run,
    });
  return {
    title: `Change ${setting.name}`,
    text: apiMessage(setting.description),
    label: "Save",
    confirm: name,
    values: { source: "topic", value: setting.value },
    fields: ({ source }) => [
      source === "topic" && {
        name: "value",
        label: "Value",
        hint: /\.(ms|bytes)$/.test(setting.name) && UNITS_HINT,
      },
      setting.source === "topic" && {
        name: "source",
        label: "Source",
        options: [
          ["topic", "This topic's own value"],
          ["default", "The broker's default"],
        ],
      },
    ],
    dryRun: (values) => alter(values, true),
    submit: (values) => alter(values, false),
    done: () => `Changed \`${setting.name}\`.`,
  };
}

export function deleteTopic({ name, id, partitions, mqtt_filters }) {
  const records = sum(partitions, (one) => difference(one.high_watermark, one.log_start));
  const amount =
    records === null
      ? "an unknown number of records"
      : `${records ? "up to " : ""}${plural(records, "record")}`;
  return {
    title: `Delete the topic ${name}`,
    label: "Delete",
    isDangerous: true,
    confirm: name,
    text: [
      `This permanently deletes ${plural(partitions.length, "partition")} with ${amount}, and the offsets that groups have committed for them.`,
      mqtt_filters?.length > 0 && " MQTT sessions lose the messages that they have not received.",
    ],
    submit: async () => {
      await post("admin/topics/delete", { name, id });
      location.hash = link("/topics");
    },
    done: () => `Deleted the topic \`${name}\`.`,
  };
}

function parseSettings(text) {
  const pair = (line) => {
    const at = line.indexOf("=");
    if (at < 0) throw new Error(`Write the setting \`${line}\` as KEY=VALUE.`);
    return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  };
  return Object.fromEntries(
    text
      .split("\n")
      .filter((line) => line.trim())
      .map(pair),
  );
}
