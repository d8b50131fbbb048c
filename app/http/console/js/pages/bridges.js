// The bridges to other MQTT brokers.

import { post } from "../api.js";
import { HELD_BACKLOG, healthNotices, mayChangePrivileged } from "../cluster.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { query } from "../store.js";
import { action, actionColumn } from "../ui/dialog.js";
import { figure, figureText, status } from "../ui/figure.js";
import { listPage } from "../ui/list.js";
import { apiMessage } from "../ui/widgets.js";

const OPTIONS_HINT =
  "One per line: `out=FILTER`, `in=FILTER` or `both=FILTER`, and options such as `remote.prefix`, `local.user`, `user`, `password.file` and `ca.file`. Passwords and keys are files in `mqtt.bridge.files.dir` on the brokers.";

export function bridgesPage() {
  const source = query("admin/bridges");
  return listPage({
    title: "Bridges",
    text: "A bridge forwards messages to or from another MQTT broker.",
    actions: mayChangePrivileged() && action("create", "Add bridge", () => setBridge(null), "primary"),
    notices: source.data?.bridges.length > 0 && healthNotices(HELD_BACKLOG),
    noun: "bridge",
    source,
    rows: source.data?.bridges.map(withParts),
    key: ({ definition }) => definition,
    columns: [
      { title: "Bridge", cell: ({ name }) => h("b.clipped", name) },
      {
        title: "State",
        cell: (row) => [
          stateChip(row),
          row.status?.failure && h("div.clipped.whole.muted", apiMessage(row.status.failure)),
        ],
      },
      { title: "Remote broker", cell: ({ address }) => h("code.clipped", address) },
      {
        title: "Options",
        isWide: true,
        cell: ({ options }) => h("code", options.join(" ")),
      },
      {
        title: "Broker",
        hint: "The broker that runs the bridge",
        isNumber: true,
        cell: (row) => figure(row.status?.broker),
      },
      {
        title: "Backlog",
        hint: "Messages that were not forwarded yet",
        isNumber: true,
        cell: (row) => figure(row.status?.backlog, count, backlogCaveat(row.status)),
      },
      ...actionColumn(mayChangePrivileged(), (row) => [
        ["edit", `Edit ${row.name}`, () => setBridge(row)],
        ["delete", `Delete ${row.name}`, () => deleteBridge(row)],
      ]),
    ],
    empty: { icon: "bridges", title: "No bridges" },
  });
}

function withParts(bridge) {
  const [, address, ...options] = bridge.definition.split(/\s+/);
  return { ...bridge, address, options };
}

function backlogCaveat(report) {
  return !report?.is_backlog_exact && "Not all messages were counted";
}

function stateChip(bridge) {
  if (!bridge.status) return status();
  if (!bridge.status.is_connected) return status("Not connected", "bad");
  return bridge.status.failure ? status("Not forwarding", "bad") : status("Connected", "ok");
}

function setBridge(bridge) {
  const save = ({ name, address, options }, dry_run) =>
    post("admin/bridges/set", {
      definition: `${name} ${address} ${options}`.trim().replace(/\s+/g, " "),
      is_new: !bridge,
      expected: bridge?.definition,
      dry_run,
    });
  return {
    title: bridge ? `Edit the bridge ${bridge.name}` : "Add a bridge",
    label: "Save",
    confirm: bridge?.name ?? "save",
    values: { ...bridge, options: bridge?.options.join("\n") },
    fields: () => [
      { name: "name", label: "Name", required: true, disabled: bridge !== null, isHalf: true },
      {
        name: "address",
        label: "Remote broker",
        required: true,
        placeholder: "mqtts://broker.example.com",
        isHalf: true,
      },
      {
        name: "options",
        label: "Filters and options",
        rows: 5,
        required: true,
        placeholder: "out=sensors/#",
        hint: OPTIONS_HINT,
      },
    ],
    dryRun: (values) => save(values, true),
    submit: (values) => save(values, false),
    done: ({ name }) => `Saved the bridge \`${name}\`.`,
  };
}

function deleteBridge({ name, definition, status: report }) {
  const backlog = figureText(report?.backlog, count, backlogCaveat(report));
  return {
    title: `Delete the bridge ${name}`,
    label: "Delete",
    isDangerous: true,
    confirm: name,
    text: `This deletes its session, so the messages in its backlog (${backlog}) are never forwarded.`,
    submit: () => post("admin/bridges/delete", { name, expected: definition }),
    done: () => `Deleted the bridge \`${name}\`.`,
  };
}
