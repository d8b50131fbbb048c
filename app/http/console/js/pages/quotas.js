// The quotas of users, client ids and addresses.

import { post } from "../api.js";
import { may } from "../cluster.js";
import { h } from "../dom.js";
import { spelled } from "../names.js";
import { action, actionColumn } from "../ui/dialog.js";
import { adminQuery, listPage } from "../ui/list.js";
import { unknownUserNotes } from "./unknown_user.js";

const QUOTAS = [
  {
    name: "producer_byte_rate",
    label: "Produce",
    meaning: "Bytes written per second",
    hint: "Per second, such as `10MiB`.",
  },
  {
    name: "consumer_byte_rate",
    label: "Consume",
    meaning: "Bytes read per second",
    hint: "Per second, such as `500kB`.",
  },
  {
    name: "request_percentage",
    label: "Request time",
    meaning: "Percent of one core",
    hint: "In percent of one core.",
  },
  {
    name: "connection_creation_rate",
    label: "New connections",
    meaning: "Connections opened per second",
    hint: "Per second.",
  },
];
const COMPONENTS = { user: "User", client: "Client id", ip: "IP address" };
const KINDS = [
  ["user", "A user"],
  ["client", "A client id"],
  ["user client", "A client id of one user"],
  ["ip", "An IP address"],
];

export function quotasPage() {
  const source = adminQuery("quotas");
  return listPage({
    title: "Quotas",
    text: "The most specific entry applies to a Kafka or MQTT client, on each broker separately.",
    actions: may("alter_configs") && action("create", "Add quota", () => setQuotas(null), "primary"),
    noun: "quota",
    source,
    rows: source.data?.entities,
    key: toText,
    columns: [
      { title: "Applies to", isWide: true, cell: (row) => h("code", toText(row)) },
      ...QUOTAS.map(({ name, label, meaning }) => ({
        title: label,
        hint: `${meaning} (${name})`,
        isNumber: true,
        cell: ({ quotas }) => quotas[name] ?? h("span.absent", "not set"),
      })),
      ...actionColumn(may("alter_configs"), (row) => [
        ["edit", `Edit ${toText(row)}`, () => setQuotas(row)],
        ["delete", `Delete ${toText(row)}`, () => deleteQuotas(row)],
      ]),
    ],
    empty: { icon: "quotas", title: "No quotas" },
  });
}

function toText({ entity }) {
  return entity.map(spelled).join(" ");
}

function setQuotas(row) {
  const quotasOf = (kind) =>
    QUOTAS.filter(({ name }) => (name === "connection_creation_rate") === (kind === "ip"));
  const entityFields = (kind) => [
    { name: "kind", label: "Applies to", options: KINDS },
    ...kind.split(" ").map((name) => ({
      name,
      label: COMPONENTS[name],
      isName: true,
      required: true,
      hint: "`*` is the default for each one without a quota of its own.",
    })),
  ];
  return {
    title: row ? `Quotas of ${toText(row)}` : "Add a quota",
    label: "Save",
    values: { kind: row?.entity[0].split(":")[0] ?? "user", ...row?.quotas },
    fields: ({ kind }) => [
      ...(row ? [] : entityFields(kind)),
      ...quotasOf(kind).map((one) => ({ ...one, placeholder: "Not set", isHalf: true })),
    ],
    submit: async ({ kind, ...values }) => {
      // A field that was not edited is not sent, because someone else may have changed it since.
      const isEdited = ({ name }) => (values[name] ?? "") !== (row?.quotas[name] ?? "");
      const given = quotasOf(kind).filter(isEdited);
      if (given.length === 0) throw new Error(`${row ? "Change" : "Enter"} at least one limit.`);
      await post("admin/quotas/set", {
        entity: row?.entity ?? kind.split(" ").map((name) => `${name}:${values[name]}`),
        quotas: Object.fromEntries(given.map(({ name }) => [name, values[name] || null])),
        expected: expectedOf(row, row ? given : quotasOf(kind)),
      });
      return unknownUserNotes(kind.includes("user") ? values.user : undefined);
    },
    done: () => "Saved the quotas.",
    warnings: (notes) => notes,
  };
}

/** The values of `quotas` that the user has seen; a new entity has none. */
function expectedOf(row, quotas) {
  return Object.fromEntries(quotas.map(({ name }) => [name, row?.quotas[name] ?? null]));
}

function deleteQuotas(row) {
  const quotas = Object.fromEntries(Object.keys(row.quotas).map((name) => [name, null]));
  return {
    title: `Delete the quotas of ${toText(row)}`,
    label: "Delete",
    isDangerous: true,
    text: "A less specific quota then applies to these clients, or none.",
    submit: () => post("admin/quotas/set", { entity: row.entity, quotas, expected: row.quotas }),
    done: () => "Deleted the quotas.",
  };
}
