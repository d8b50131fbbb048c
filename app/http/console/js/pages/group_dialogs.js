// The dialogs that reset the offsets of a group, and delete it.

import { get, post } from "../api.js";
import { difference, plural, sentence, sum } from "../format.js";
import { spelled } from "../names.js";
import { link } from "../router.js";
import { optionalNumber } from "../ui/dialog.js";
import { figure } from "../ui/figure.js";
import { table } from "../ui/table.js";
import { breakable, notice } from "../ui/widgets.js";

const POSITIONS = [
  ["start", "The oldest record"],
  ["end", "The end"],
  ["time", "A time"],
  ["offset", "An offset"],
  ["before_end", "The last records"],
];
// No topic can have this name.
const ALL_TOPICS = "*";
const ARGUMENTS = {
  time: { label: "Time, in your time zone", type: "datetime-local", step: 1 },
  offset: { label: "Offset", type: "number", min: 0 },
  before_end: { label: "Records per partition", type: "number", min: 0 },
};

export const isShare = ({ group_type }) => group_type === "share";

/** The title of the column with a group's position in each partition. */
export const offsetTitle = (group) => (isShare(group) ? "Start offset" : "Committed");

export function resetOffsets(details) {
  const { group, offsets } = details;
  const topics = [...new Set(offsets.map(({ topic }) => topic))];
  const all = topics.length > 1 ? [[ALL_TOPICS, `All ${topics.length} topics`]] : [];
  return {
    title: `Reset the offsets of ${spelled(group)}`,
    label: "Reset offsets",
    text: "The group's consumers must be stopped. Nothing changes until you confirm the preview.",
    values: { topic: topics.length > 1 ? ALL_TOPICS : topics[0], to: "start" },
    fields: ({ topic: chosen, to }) => [
      {
        name: "topic",
        label: "Topic",
        required: true,
        isHalf: true,
        options: topics.length > 0 && [...all, ...topics.map((topic) => [topic, topic])],
      },
      chosen !== ALL_TOPICS && {
        name: "partition",
        label: "Partition",
        type: "number",
        min: 0,
        placeholder: "All",
        isHalf: true,
      },
      { name: "to", label: "Reset to", options: POSITIONS, isHalf: true },
      ARGUMENTS[to] && { name: to, required: true, isHalf: true, ...ARGUMENTS[to] },
    ],
    plan: async ({ topic: chosen, partition, to, ...values }) => {
      const value = to === "time" ? new Date(values.time).getTime() : values[to];
      const only = chosen === ALL_TOPICS ? null : optionalNumber(partition);
      const plans = [];
      for (const topic of chosen === ALL_TOPICS ? topics : [chosen])
        plans.push(await planReset({ group, topic, partition: only, to, value }));
      return plans;
    },
    preview: (plans) => preview(details, plans),
    submit: (_, plans) => commit(group, plans),
    done: (_, names) => `Reset the offsets in \`${names.join(", ")}\`.`,
  };
}

export function deleteGroup(details) {
  const { group } = details;
  return {
    title: `Delete the group ${spelled(group)}`,
    label: "Delete",
    isDangerous: true,
    confirm: group,
    text: isShare(details)
      ? "This deletes its start offsets and acknowledgements. Its consumers then start where share.auto.offset.reset says."
      : "This deletes all its committed offsets. Its consumers then start where auto.offset.reset says.",
    submit: async () => {
      await post("admin/groups/delete", { name: group });
      location.hash = link("/groups");
    },
    done: () => "Deleted the group.",
  };
}

// A consumer without an offset, or with one that is deleted, may start at the oldest record.
async function planReset(params) {
  const [plan, oldest] = await Promise.all([
    get("admin/groups/reset-plan", params),
    get("admin/groups/reset-plan", { ...params, to: "start", value: null }),
  ]);
  const starts = new Map(oldest.partitions.map((row) => [row.partition, row.offset]));
  const withNext = (row) => {
    const start = starts.get(row.partition) ?? 0;
    const next = difference(row.committed, start) > 0 ? row.committed : start;
    return { ...row, topic: params.topic, next };
  };
  return { topic: params.topic, partitions: plan.partitions.map(withNext) };
}

/** Returns the names of the topics. Each is one request, so an error names those that are done. */
async function commit(group, plans) {
  const done = [];
  for (const { topic, partitions } of plans) {
    const byPartition = (field) =>
      Object.fromEntries(
        partitions.map((row) => [row.partition, row[field] == null ? null : BigInt(row[field])]),
      );
    const [offsets, expected] = [byPartition("offset"), byPartition("committed")];
    await post("admin/groups/reset", { group, topic, offsets, expected }).catch((error) => {
      if (done.length > 0)
        error.message = `${sentence(error.message)} Already reset: \`${done.join(", ")}\`.`;
      throw error;
    });
    done.push(topic);
  }
  return done;
}

function preview(group, plans) {
  const partitions = plans.flatMap((plan) => plan.partitions);
  const moved = (sign) =>
    sum(partitions, ({ offset, next }) => {
      const distance = sign > 0 ? difference(offset, next) : difference(next, offset);
      return distance > 0 ? distance : 0;
    });
  const column = (title, value) => ({
    title,
    isNumber: true,
    cell: (row) => figure(value(row)),
  });
  const topicColumn = { title: "Topic", isWide: true, cell: (row) => breakable(row.topic) };
  const columns = [
    ...(plans.length > 1 ? [topicColumn] : []),
    { title: "Partition", isNumber: true, cell: (row) => row.partition },
    column(offsetTitle(group), (row) => row.committed),
    column("New offset", (row) => row.offset),
    column("New lag", (row) => difference(row.high_watermark, row.offset)),
  ];
  return [
    table(columns, partitions, (row) => `${row.topic} ${row.partition}`),
    moved(1) > 0 && notice("warn", `The group skips up to ${plural(moved(1), "record")}.`),
    moved(-1) > 0 && notice("info", `The group reads up to ${plural(moved(-1), "record")} again.`),
    isShare(group) &&
      notice("info", "All records from the new offset on are delivered, even if already accepted."),
  ];
}
