// The list of MQTT sessions, and one session with its subscriptions.

import { addressOption } from "../cluster.js";
import { h } from "../dom.js";
import { UNKNOWN, count, duration, timestamp } from "../format.js";
import { spelled } from "../names.js";
import { link, linkHere, param } from "../router.js";
import { query } from "../store.js";
import { action } from "../ui/dialog.js";
import { UNREPORTED, figure, figureText, status, tally } from "../ui/figure.js";
import { icon } from "../ui/icons.js";
import { pageLink, paged, table } from "../ui/table.js";
import {
  card,
  chip,
  emptyState,
  noMatches,
  notice,
  pageHeader,
  pending,
  properties,
  searchField,
  sessionLink,
  stats,
} from "../ui/widgets.js";
import { deleteSession, disconnect } from "./clients.js";

const PAGE_LEN = 50;
const SEARCH_DELAY_MS = 200;
// MQTT 5, section 3.1.2.11.2: a session with this expiry interval does not expire.
const NEVER_EXPIRES_S = 0xffffffff;

const COLUMNS = [
  {
    title: "Client id",
    hint: "A stored session outlives its connection. A will is published if the connection is lost",
    isWide: true,
    cell: (session) =>
      h("div.line", sessionLink(session.client_id, session.user), sessionChips(session)),
  },
  { title: "State", cell: stateChip },
  { title: "User", cell: ({ user }) => h("div.clipped.muted", spelled(user ?? UNKNOWN)) },
  { title: "Version", cell: (session) => figure(session.protocol_version, String) },
  { title: "Broker", isNumber: true, cell: ({ broker }) => figure(broker) },
  {
    title: "Subscriptions",
    isNumber: true,
    cell: ({ subscriptions }) => figure(subscriptions?.length),
  },
  {
    title: "In flight",
    hint: "Messages sent and not acknowledged",
    isNumber: true,
    cell: ({ in_flight }) => figure(in_flight),
  },
  {
    title: "Backlog",
    hint: "Messages that were not sent yet, and offsets that were deleted before the session read them",
    isNumber: true,
    cell: (session) => [
      figure(session.backlog, count, backlogDoubt(session)),
      session.deleted_offsets > 0 && [" ", chip(`${count(session.deleted_offsets)} deleted`, "bad")],
    ],
  },
];

export function sessionsPage() {
  const sessions = query("mqtt/sessions", {
    filter: param("q"),
    after: param("after"),
    limit: PAGE_LEN,
  });
  const { data } = sessions;
  const isPaged = data && (data.next != null || param("after") !== null);
  const content = [
    pageHeader("MQTT sessions"),
    data &&
      !data.is_complete &&
      notice("warn", "A broker is unavailable, so sessions may be missing."),
    h(
      "section.card",
      h(
        "div.toolbar",
        searchField("Search by client id", SEARCH_DELAY_MS),
        data &&
          h(
            "span.summary",
            tally(data.sessions.length, "session", !data.is_complete && UNREPORTED),
            isPaged && " on this page",
          ),
      ),
      !data
        ? pending(sessions)
        : data.sessions.length
          ? table(COLUMNS, data.sessions, ({ client_id, user }) => `${client_id}\0${user}`)
          : param("q")
            ? noMatches("sessions")
            : noSessions(),
      isPaged &&
        h(
          "footer.pager",
          h("span.muted", "Ordered by client id"),
          pageLink("First", param("after") === null ? null : linkHere({ after: null })),
          pageLink(
            ["Next", icon("right")],
            data.next == null ? null : linkHere({ after: data.next }),
            "next",
          ),
        ),
    ),
  ];
  return { title: "Sessions", section: "/mqtt/sessions", content };
}

export function sessionPage() {
  const id = param("client_id") ?? "";
  const session = query("mqtt/session", { client_id: id, user: param("user") });
  const content = session.data
    ? loadedSession(session.data)
    : [pageHeader(id), h("div.card", pending(session))];
  return { title: id, section: "/mqtt/sessions", content };
}

function stateChip({ is_connected }) {
  return is_connected
    ? status("Connected", "ok")
    : status(is_connected === false ? "Offline" : null);
}

function sessionChips({ is_stored, has_will }) {
  return [
    is_stored && chip("stored", "mqtt", "The session outlives its connection"),
    has_will && chip("will", "neutral", "Has a will message"),
  ];
}

function backlogDoubt({ is_backlog_exact, subscriptions }) {
  if (subscriptions?.some(({ filter }) => filter.startsWith("$share/")))
    return "Messages that wait for a shared subscription are not counted";
  return !is_backlog_exact && "Not all messages were counted";
}

function noSessions() {
  return emptyState({
    icon: "sessions",
    title: "No MQTT sessions",
    text: "Connected clients and stored sessions appear here.",
    commands: [`highwater sub 'sensors/#' --client-id example${addressOption("mqtt")}`],
  });
}

function expiry({ is_stored, expiry_s }) {
  if (!is_stored) return "When the connection closes";
  if (expiry_s == null) return UNKNOWN;
  return expiry_s >= NEVER_EXPIRES_S
    ? "Never"
    : `${duration(expiry_s)} after the connection closes`;
}

function loadedSession(session) {
  const subscriptions = session.subscriptions ?? [];
  const treeLink = (filter) =>
    link("/mqtt/tree", { path: filter.replace(/^\$share\/[^/]+\//, "") });
  const columns = [
    {
      title: "Topic filter",
      isWide: true,
      cell: ({ filter }) =>
        h("a", { href: treeLink(filter), title: filter }, h("code", spelled(filter))),
    },
    { title: "Maximum QoS", isNumber: true, cell: ({ qos }) => qos },
  ];
  const { items, footer } = paged(subscriptions);
  const doubt = backlogDoubt(session);
  const backlog = figureText(session.backlog, count, doubt) + (doubt ? `. ${doubt}` : "");
  return [
    pageHeader(session.client_id, {
      chips: [stateChip(session), sessionChips(session)],
      actions: [
        session.is_stored &&
          action("delete", "Delete", () => deleteSession(session, backlog), "danger"),
        session.is_connected &&
          action("disconnect", "Disconnect", () => disconnect({ ...session, protocol: "mqtt" })),
      ],
    }),
    stats([
      { label: "Subscriptions", value: figure(session.subscriptions?.length) },
      { label: "In flight", value: figure(session.in_flight), note: "Sent and not acknowledged" },
      {
        label: "Backlog",
        value: figure(session.backlog, count, doubt),
        note: doubt || "Not sent yet",
      },
      {
        label: "Deleted offsets",
        value: figure(session.deleted_offsets),
        note: "Deleted before it read them",
        tone: session.deleted_offsets > 0 && "bad",
      },
    ]),
    h(
      "div.columns.top",
      card(
        "Subscriptions",
        null,
        items.length
          ? table(columns, items, ({ filter }) => filter)
          : emptyState({ icon: "tree", title: "No subscriptions" }),
        footer,
      ),
      card(
        "Session",
        null,
        h(
          "div.part",
          properties([
            ["User", spelled(session.user)],
            ["Broker", session.broker],
            ["Address", session.address && h("code", session.address)],
            ["MQTT version", figure(session.protocol_version, String)],
            ["Disconnected", !session.is_connected && figure(session.disconnected_ms, timestamp)],
            ["Last disconnect", session.last_disconnect && lastDisconnect(session.last_disconnect)],
            ["Expires", expiry(session)],
            ["Will message", session.has_will ? "Yes" : "No"],
          ]),
        ),
      ),
    ),
  ];
}

function lastDisconnect({ time_ms, address, reason }) {
  return [figure(time_ms, timestamp), h("div.muted", `${address}: ${reason}`)];
}
