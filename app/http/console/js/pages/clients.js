// The Kafka and MQTT connections of all brokers.

import { post } from "../api.js";
import { may } from "../cluster.js";
import { h } from "../dom.js";
import { plural, shortTimestamp } from "../format.js";
import { spelled } from "../names.js";
import { link, param } from "../router.js";
import { actionColumn } from "../ui/dialog.js";
import { UNREPORTED } from "../ui/figure.js";
import { adminQuery, listPage } from "../ui/list.js";
import { breakable, chip } from "../ui/widgets.js";

const SEARCH_DELAY_MS = 300;

export function clientsPage() {
  const source = adminQuery("clients", { filter: param("q") });
  const { data } = source;
  return listPage({
    title: "Clients",
    text: "The open Kafka and MQTT connections of all brokers.",
    noun: "connection",
    source,
    rows: data?.clients,
    searchDelayMs: SEARCH_DELAY_MS,
    warning: data?.is_truncated
      ? "There may be more connections. Search by user, client id or address."
      : data?.is_complete === false && "A broker is unavailable, so connections may be missing.",
    caveat: data?.is_truncated ? "The list is cut off" : data?.is_complete === false && UNREPORTED,
    key: (row) => [row.broker, row.address, row.user, row.client_id].join(" "),
    columns: [
      {
        title: "Client id",
        isWide: true,
        cell: (row) =>
          row.client_id
            ? h("b.name", { title: row.client_id }, breakable(row.client_id))
            : h("span.absent", "none"),
      },
      {
        title: "Protocol",
        cell: ({ protocol }) => chip(protocol === "kafka" ? "Kafka" : "MQTT", protocol),
      },
      { title: "User", cell: (row) => h("div.clipped", spelled(row.user)) },
      { title: "Address", cell: (row) => h("code", row.address) },
      { title: "Broker", isNumber: true, cell: (row) => row.broker },
      { title: "Connected at", isNumber: true, cell: (row) => shortTimestamp(row.connected_ms) },
      ...actionColumn(may("alter"), (row) => [["logout", `Disconnect ${row.client_id}`, () => disconnect(row)]]),
    ],
    empty: { icon: "clients", title: "No client is connected" },
  });
}

/** The dialog that closes a connection, or all of its user. */
export function disconnect({ user, client_id, address, protocol }) {
  return {
    title: `Disconnect ${spelled(client_id || address)}`,
    label: "Disconnect",
    isDangerous: true,
    text: "MQTT wills are published. The client can connect again, unless you change its password or revoke its certificate.",
    values: { scope: "one" },
    fields: () => [
      {
        name: "scope",
        label: "Close",
        options: [
          ["one", "This connection"],
          ["user", `All connections of the user ${spelled(user)}`],
        ],
      },
    ],
    submit: ({ scope }) =>
      post(
        "admin/clients/disconnect",
        scope === "user" ? { user } : { user, client_id, address, protocol },
      ),
    done: (_, { disconnected, is_complete }) =>
      `Closed ${plural(disconnected, "connection")}.${is_complete ? "" : " A broker did not respond, and may have more."}`,
  };
}

/** The dialog that deletes a stored MQTT session. */
export function deleteSession({ client_id, user, deleted_offsets }, backlog) {
  return {
    title: `Delete the session ${spelled(client_id)}`,
    label: "Delete",
    isDangerous: true,
    confirm: client_id,
    text: [
      `The client loses its subscriptions, its messages in flight and its backlog (${backlog}), and is disconnected.`,
      deleted_offsets > 0 && ` It has already lost ${plural(deleted_offsets, "deleted offset")}.`,
    ],
    submit: async () => {
      await post("admin/sessions/delete", { client_id, user });
      location.hash = link("/mqtt/sessions");
    },
    done: () => "Deleted the session.",
  };
}
