// The ACLs of Kafka and MQTT clients.

import { post } from "../api.js";
import { may } from "../cluster.js";
import { h } from "../dom.js";
import { spelled } from "../names.js";
import { link, param } from "../router.js";
import { action, actionColumn } from "../ui/dialog.js";
import { adminQuery, listPage } from "../ui/list.js";
import { chip } from "../ui/widgets.js";
import { unknownUserNotes } from "./unknown_user.js";

const NAME_HINT = "`NAME*` is a prefix, and `*` is every name.";
// The label, the usual operations and the syntax of the names.
const TYPES = {
  topic: [
    "Topic",
    "read, write, create, delete, alter, describe, describe-configs, alter-configs",
    NAME_HINT,
  ],
  group: ["Consumer group", "read, delete, describe, describe-configs, alter-configs", NAME_HINT],
  subject: ["Schema subject", "read, write, delete, alter-configs", NAME_HINT],
  txn: ["Transactional id", "write, describe", NAME_HINT],
  cluster: [
    "Cluster",
    "create, delete, alter, describe, describe-configs, alter-configs, idempotent-write",
  ],
  mqtt: ["MQTT topic filter", "publish, subscribe", "`%u` is the user, and `%c` the client id."],
  "client-id": ["MQTT client id", "connect", "`%u` is the user, and `ID*` is a prefix."],
};

export function aclsPage() {
  const source = adminQuery("acls");
  const isOff = source.error?.code === "security_disabled";
  const user = param("user");
  const acls = source.data?.acls.filter((acl) => user === null || [user, "*"].includes(acl.user));
  return listPage({
    title: "ACLs",
    text: [
      "A deny overrides every allow. Super users are exempt.",
      user !== null && [
        " Only the ACLs for ",
        h("b", spelled(user)),
        " and for everyone are listed. ",
        h("a", { href: link("/acls") }, "Show all"),
      ],
    ],
    actions: !isOff && may("alter") && action("create", "Add ACL", createAcl, "primary"),
    noun: "ACL",
    source,
    rows: isOff ? [] : acls?.toSorted((a, b) => a.user.localeCompare(b.user)),
    key: toText,
    columns: [
      {
        title: "Permission",
        cell: ({ permission }) => chip(permission, permission === "allow" ? "ok" : "bad"),
      },
      {
        title: "User",
        cell: ({ user }) =>
          user === "*"
            ? h("span.absent", "everyone")
            : h("div.clipped", { title: user }, h("b", spelled(user))),
      },
      { title: "Operation", cell: ({ operation }) => operation },
      {
        title: "Resource",
        isWide: true,
        cell: ({ resource }) => h("code", { title: resource }, spelled(resource)),
      },
      {
        title: "Host",
        cell: ({ host }) => (host === "*" ? h("span.absent", "any") : h("code", host)),
      },
      ...actionColumn(may("alter"), (acl) => [["delete", `Delete ${toText(acl)}`, () => deleteAcl(acl)]]),
    ],
    empty: isOff
      ? {
          icon: "lock",
          title: "Authorization is off",
          text: "Every client may do everything. To use ACLs, start the brokers with authorizer.enable=true.",
        }
      : { icon: "lock", title: "No ACLs" },
  });
}

function toText({ permission, user, operation, resource, host }) {
  const from = host === "*" ? "" : ` from ${host}`;
  return `${permission} ${spelled(user)} ${operation} ${spelled(resource)}${from}`;
}

function createAcl() {
  return {
    title: "Add an ACL",
    label: "Add",
    values: { permission: "allow", type: "topic" },
    fields: ({ type }) => [
      {
        name: "user",
        label: "User",
        isName: true,
        required: true,
        placeholder: "A name, or * for everyone",
        isHalf: true,
      },
      {
        name: "permission",
        label: "Permission",
        options: [
          ["allow", "Allow"],
          ["deny", "Deny"],
        ],
        isHalf: true,
      },
      {
        name: "type",
        label: "Resource type",
        options: Object.entries(TYPES).map(([id, [label]]) => [id, label]),
        isHalf: true,
      },
      type !== "cluster" && {
        name: "name",
        label: "Name",
        isName: true,
        required: true,
        hint: TYPES[type][2],
        isHalf: true,
      },
      {
        name: "operation",
        label: "Operations, separated by commas",
        required: true,
        hint: `Any of ${TYPES[type][1]}, or all.`,
      },
      { name: "host", label: "Client IP address", placeholder: "Any" },
    ],
    submit: async ({ type, name, host, ...acl }) => {
      const { notes } = await post("admin/acls/create", {
        ...acl,
        resource: type === "cluster" ? type : `${type}:${name}`,
        host: host || "*",
      });
      return { notes, warnings: await unknownUserNotes(acl.user) };
    },
    warnings: ({ warnings }) => warnings,
    done: (_, { notes }) => ["Added the ACL.", ...notes].join(" Note: "),
  };
}

function deleteAcl(acl) {
  return {
    title: "Delete an ACL",
    label: "Delete",
    isDangerous: true,
    text: [h("code", toText(acl)), " stops applying at once, also to open connections."],
    submit: () => post("admin/acls/delete", acl),
    done: () => "Deleted the ACL.",
  };
}
