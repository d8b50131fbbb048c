// The list of groups, and one group with its offsets and members.

import { addressOption, hiddenCaveat, sessionQuery } from "../cluster.js";
import { h } from "../dom.js";
import { count, difference, duration, plural, ranges, sum } from "../format.js";
import { UNCOMMITTED, splitLag, withReadableLag } from "../lag.js";
import { spelled } from "../names.js";
import { choice, link, param, recordLink } from "../router.js";
import { query } from "../store.js";
import { action } from "../ui/dialog.js";
import { UNREPORTED, figure, status, tally } from "../ui/figure.js";
import { adminQuery } from "../ui/list.js";
import { sortedTable } from "../ui/table.js";
import {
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
  topicLink,
} from "../ui/widgets.js";
import { deadLetterNotice } from "./dead_letters.js";
import { deleteGroup, isShare, offsetTitle, resetOffsets } from "./group_dialogs.js";
import { groupBar, scaleOf } from "./partitions.js";

const TOPICS_SHOWN = 2;
const LAG_HINT = "Records that the group has not committed or, in a share group, processed";
const TIME_LAG_HINT = "Age of the first record that the group has not committed or processed";
const TYPE_HINT = "The group protocol: classic, consumer (KIP-848) or share (KIP-932)";
const LAG_COLUMNS = [
  {
    id: "lag",
    title: "Lag",
    hint: LAG_HINT,
    isNumber: true,
    sort: ({ lag }) => lag,
    cell: ({ lag, caveat }) => figure(lag, count, caveat),
  },
  {
    id: "time",
    title: "Time lag",
    hint: TIME_LAG_HINT,
    isNumber: true,
    sort: ({ lag_seconds }) => lag_seconds,
    cell: ({ lag_seconds, caveat }) => figure(lag_seconds, duration, caveat),
  },
];

const COLUMNS = [
  {
    id: "name",
    title: "Group",
    isWide: true,
    sort: ({ group }) => group,
    cell: ({ group }) => groupLink(group),
  },
  { id: "state", title: "State", sort: ({ state }) => state, cell: stateChip },
  {
    id: "type",
    title: "Type",
    hint: TYPE_HINT,
    sort: ({ group_type }) => group_type,
    cell: ({ group_type }) => group_type,
  },
  {
    title: "Topics",
    cell: ({ topics }) =>
      h(
        "div.line.topic-names",
        topics.slice(0, TOPICS_SHOWN).map(topicLink),
        topics.length > TOPICS_SHOWN && chip(`+${count(topics.length - TOPICS_SHOWN)}`),
      ),
  },
  {
    id: "members",
    title: "Members",
    isNumber: true,
    sort: ({ members }) => members,
    cell: ({ members }) => figure(members),
  },
  {
    title: "Coordinator",
    hint: "The broker that manages the group",
    isNumber: true,
    cell: ({ coordinator }) => figure(coordinator),
  },
  ...LAG_COLUMNS,
];

const CONSUMER_MEMBER_COLUMNS = [
  {
    title: "Target partitions",
    hint: "The member gets each of them once its previous owner has revoked it",
    isWide: true,
    cell: (member) => assignment(member.target_assignment),
  },
  {
    title: "Epoch",
    hint: "Below the epoch of the target assignment until the member has revoked its other partitions",
    isNumber: true,
    cell: ({ epoch }) => figure(epoch),
  },
];

export function groupsPage() {
  const groups = query("groups");
  const all = withReadableLag(groups.data?.groups);
  const found = all?.filter(
    ({ group, topics }) => matchesSearch(group) || topics.some(matchesSearch),
  );
  const content = [
    pageHeader("Consumer groups"),
    all?.length > 0 &&
      !groups.data.is_complete &&
      notice("warn", "A coordinator is unavailable, so groups may be missing."),
    h(
      "section.card",
      h(
        "div.toolbar",
        searchField("Search by group or topic"),
        found && h("span.summary", tally(found.length, "group", groupsCaveat(groups.data))),
      ),
      !all
        ? pending(groups)
        : found.length
          ? sortedTable(COLUMNS, found, ({ group }) => group, "name")
          : all.length
            ? noMatches("groups")
            : noGroups(groups.data.is_complete),
    ),
  ];
  return { title: "Consumer groups", section: "/groups", content };
}

/** Why a response with `is_complete` may lack groups, if it may. */
export function groupsCaveat({ is_complete }) {
  return is_complete ? hiddenCaveat() : UNREPORTED;
}

/** The empty state of a list of groups. */
export function noGroups(isComplete) {
  if (!isComplete)
    return emptyState({
      icon: "warning",
      title: "Groups are unknown",
      text: "A coordinator is unavailable.",
    });
  const mayBeHidden = sessionQuery().data.login_required || hiddenCaveat();
  return emptyState({
    icon: "groups",
    title: mayBeHidden ? "No consumer groups that you may see" : "No consumer groups yet",
    text: "A group appears when a consumer joins it or commits an offset. Groups that you may not describe are hidden.",
    commands: [`highwater consume greetings --group example${addressOption("kafka")}`],
  });
}

export function groupPage() {
  const name = param("name") ?? "";
  const group = query("group", { name });
  const content = group.data
    ? loadedGroup(group.data)
    : [pageHeader(name), h("div.card", pending(group))];
  return { title: name, section: "/groups", content };
}

function stateChip({ state }) {
  const tone = /^stable$/i.test(state)
    ? "ok"
    : /rebalanc|assigning|reconciling/i.test(state)
      ? "warn"
      : "neutral";
  return status(state, tone);
}

function loadedGroup(response) {
  const group = {
    ...response,
    offsets: response.offsets.map((row) => ({ ...row, ...splitLag(row) })),
  };
  const committed = group.offsets.filter((row) => row.committed != null);
  const lag = committed.length ? sum(committed, (row) => row.lag) : null;
  const deleted = sum(committed, (row) => row.deleted ?? 0);
  const caveat = (group.is_lag_partial || committed.length < group.offsets.length) && UNCOMMITTED;
  const tab = choice("tab", ["offsets", "members"]);
  const tabOf = (id, label) => ({
    label,
    count: group[id].length,
    href: link("/group", { name: group.group, tab: id }),
    isCurrent: tab === id,
  });
  return [
    pageHeader(group.group, {
      chips: [
        stateChip(group),
        chip(`${group.group_type} group`, "neutral", TYPE_HINT),
        group.group_type === "classic" &&
          group.protocol_type &&
          chip(group.protocol_type, "neutral", "Protocol type"),
      ],
      text: group.dead_letter_topic && ["Dead letters go to ", topicLink(group.dead_letter_topic)],
      actions: [
        group.can_delete && action("delete", "Delete", () => deleteGroup(group), "danger"),
        group.can_reset && action("reset", "Reset offsets", () => resetOffsets(group)),
      ],
    }),
    group.dead_letter_topic && deadLetterNotice(group.dead_letter_topic),
    deleted > 0 &&
      notice("warn", `Deleted before the group read them: ${plural(deleted, "offset")}.`),
    stats([
      {
        label: "Lag",
        value: figure(lag, count, caveat),
        note: caveat || (isShare(group) ? "Records not processed" : "Records not committed"),
      },
      {
        label: "Time lag",
        value: figure(group.lag_seconds, duration, caveat),
        note: "Age of the oldest of them",
      },
      ...(isShare(group) ? [retrying(group)] : []),
      {
        label: "Members",
        value: figure(group.members.length),
        note: group.assignor && `Assignor: ${group.assignor}`,
      },
      group.group_type === "classic"
        ? { label: "Generation", value: figure(group.generation) }
        : {
            label: "Group epoch",
            value: figure(group.generation),
            note: `Target assignment of epoch ${count(group.assignment_epoch)}`,
          },
      {
        label: "Coordinator",
        value: figure(group.coordinator, (id) => `Broker ${id}`),
        href: link("/brokers"),
      },
    ]),
    tabs([tabOf("offsets", "Offsets"), tabOf("members", "Members")]),
    h("section.card", { key: tab }, tab === "offsets" ? offsets(group) : members(group)),
  ];
}

function retrying({ group }) {
  return {
    label: "Retrying",
    value: figure(adminQuery("groups/retrying", { name: group }).data?.retrying),
    note: "Failed records that wait for a delivery, or are in one",
  };
}

function offsets(group) {
  if (group.offsets.length === 0)
    return emptyState({
      icon: "topics",
      title: isShare(group) ? "No start offsets" : "No committed offsets",
    });
  const next = ({ committed, log_start }) =>
    difference(committed, log_start) < 0 ? log_start : committed;
  const committed = (row) =>
    row.lag > 0 && row.committed != null
      ? h(
          "a",
          {
            href: recordLink(row.topic, { ...row, offset: next(row) }),
            title: "Show the next record of this group",
          },
          count(row.committed),
        )
      : figure(row.committed);
  const columns = [
    {
      id: "topic",
      title: "Topic",
      sort: (row) => `${row.topic} ${row.partition}`,
      cell: (row) => h("div.line.topic-names", topicLink(row.topic)),
    },
    { title: "Partition", isNumber: true, cell: (row) => row.partition },
    isShare(group) ? memberCountColumn(group) : ownerColumn(group),
    {
      title: "Position in the log",
      hint: "The dot is the group's offset, and the hatched part is its lag",
      isWide: true,
      cell: (row) => groupBar(scaleOf([row.log_start, row.committed, row.high_watermark]), row),
    },
    { title: offsetTitle(group), isNumber: true, cell: committed },
    {
      title: "High watermark",
      hint: "The offset up to which consumers can read",
      isNumber: true,
      cell: (row) => figure(row.high_watermark),
    },
    ...LAG_COLUMNS,
  ];
  return sortedTable(columns, group.offsets, (row) => `${row.topic} ${row.partition}`, "topic");
}

function ownerColumn({ members }) {
  const clients = new Map(members.map((member) => [member.member_id, member.client_id]));
  return {
    title: "Member",
    cell: ({ member_id }) =>
      member_id == null
        ? h("span.absent", "unassigned")
        : h("div.clipped", { title: member_id }, clients.get(member_id) || member_id),
  };
}

/** In a share group, a partition can be assigned to several members. */
function memberCountColumn({ members }) {
  const assigned = members.flatMap((member) => member.assignment);
  const countOf = ({ topic, partition }) =>
    assigned.filter((it) => it.topic === topic && it.partitions.includes(partition)).length;
  return { title: "Members", isNumber: true, cell: (row) => figure(countOf(row)) };
}

function members(group) {
  if (group.members.length === 0) {
    return emptyState({
      icon: "groups",
      title: "No members",
      text: "No consumer is connected. The offsets are kept.",
    });
  }
  const columns = [
    {
      id: "client",
      title: "Client id",
      sort: (member) => member.client_id,
      cell: (member) => h("div.clipped", { title: member.client_id }, spelled(member.client_id)),
    },
    {
      title: "Member id",
      cell: ({ member_id, instance_id, protocol }) =>
        h(
          "div.line",
          h("code.clipped", { title: member_id }, member_id),
          instance_id != null && chip("static", "neutral", `group.instance.id=${instance_id}`),
          protocol !== group.group_type && chip(protocol, "neutral", `group.protocol=${protocol}`),
        ),
    },
    {
      id: "host",
      title: "Host",
      sort: (member) => member.host,
      cell: (member) => h("code", member.host),
    },
    {
      title: "Assigned partitions",
      isWide: true,
      cell: (member) =>
        member.is_assignment_omitted
          ? h("span.absent", "too many to show")
          : assignment(member.assignment),
    },
    ...(group.group_type === "consumer" ? CONSUMER_MEMBER_COLUMNS : []),
  ];
  return sortedTable(columns, group.members, (member) => member.member_id, "client");
}

function assignment(topics) {
  return topics.length === 0
    ? h("span.absent", "none")
    : topics.map(({ topic, partitions }) =>
        h("div.assignment", topicLink(topic), " ", h("span.muted", ranges(partitions))),
      );
}
