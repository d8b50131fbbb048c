// The list of MQTT sessions, and one session with its subscriptions.

import { addressOption, healthNotices, may } from "../cluster.js";
import { h } from "../dom.js";
import { UNKNOWN, count, duration, plural, timestamp } from "../format.js";
import { spelled } from "../names.js";
import { choice, link, linkHere, navigate, param } from "../router.js";
import { query } from "../store.js";
import { action } from "../ui/dialog.js";
import { UNREPORTED, figure, figureText, status, tally } from "../ui/figure.js";
import { icon } from "../ui/icons.js";
import { pageLink, paged, sortedTable, table } from "../ui/table.js";
import {
  card,
  chip,
  emptyState,
  notice,
  pageHeader,
  pending,
  properties,
  searchField,
  select,
  sessionLink,
  stats,
} from "../ui/widgets.js";
import { deleteSession, disconnect } from "./clients.js";
import { STATES, searchSessions, sessionKey } from "./session_search.js";

const PAGE_LEN = 50;
const SEARCH_DELAY_MS = 200;
// MQTT 5, section 3.1.2.11.2: a session with this expiry interval does not expire.
const NEVER_EXPIRES_S = 0xffffffff;
// An ended session is in no list, so only health tells of it.
const LOSS_CODES = ["mqtt_backlog_at_risk", "mqtt_sessions_ended", "mqtt_unread_deleted"];

const COLUMNS = [
  {
    id: "client",
    title: "Client id",
    sort: ({ client_id }) => client_id,
    hint: "A stored session outlives its connection. A will is published if the connection is lost",
    isWide: true,
    cell: (session) =>
      h("div.line", sessionLink(session.client_id, session.user), sessionChips(session)),
  },
  { id: "state", title: "State", sort: (session) => Number(!session.is_connected), cell: stateChip },
  { title: "User", cell: ({ user }) => h("div.clipped.muted", spelled(user ?? UNKNOWN)) },
  { title: "Version", cell: (session) => figure(session.protocol_version, String) },
  { title: "Broker", isNumber: true, cell: ({ broker }) => figure(broker) },
  {
    title: "Subscriptions",
    isNumber: true,
    cell: ({ subscriptions }) => figure(subscriptions?.length),
  },
  {
    id: "flight",
    title: "In flight",
    sort: ({ in_flight }) => in_flight,
    hint: "Messages sent and not acknowledged",
    isNumber: true,
    cell: ({ in_flight }) => figure(in_flight),
  },
  {
    id: "backlog",
    title: "Backlog",
    sort: ({ backlog }) => backlog,
    hint: "Messages that were not sent yet, and offsets that were deleted before the session read them",
    isNumber: true,
    cell: (session) => [
      figure(session.backlog, count, backlogCaveat(session)),
      session.deleted_offsets > 0 && [" ", chip(`${count(session.deleted_offsets)} deleted`, "bad")],
    ],
  },
];

export function sessionsPage() {
  const isSearch = ["q", "state", "sort"].some(param);
  const { isComplete, summary, list } = isSearch ? foundSessions() : pagedSessions();
  const states = Object.entries(STATES).map(([id, { label }]) => [id, label]);
  const onchange = ({ target: { value } }) =>
    navigate({ state: value === "all" ? null : value, page: null, after: null });
  const value = choice("state", Object.keys(STATES));
  const content = [
    pageHeader("MQTT sessions"),
    healthNotices(LOSS_CODES),
    isComplete === false && notice("warn", "A broker is unavailable, so sessions may be missing."),
    h(
      "section.card",
      h(
        "div.toolbar",
        searchField("Search by client id", SEARCH_DELAY_MS),
        select({ name: "state", "aria-label": "State", value, onchange }, states),
        summary && h("span.summary", summary),
      ),
      list,
    ),
  ];
  return { title: "Sessions", section: "/mqtt/sessions", content };
}

// Without a search or an order, the broker counts the backlogs of only one page.
function pagedSessions() {
  const source = query("mqtt/sessions", { after: param("after"), limit: PAGE_LEN });
  if (!source.data) return { list: pending(source) };
  const { sessions, next, is_complete } = source.data;
  const isPaged = next != null || param("after") !== null;
  const footer = h(
    "footer.pager",
    h("span.muted", "Ordered by client id"),
    pageLink("First", param("after") === null ? null : linkHere({ after: null })),
    pageLink(["Next", icon("right")], next == null ? null : linkHere({ after: next }), "next"),
  );
  const caveat = !is_complete && UNREPORTED;
  return {
    isComplete: is_complete,
    summary: [tally(sessions.length, "session", caveat), isPaged && " on this page"],
    list: [
      sessions.length
        ? table(COLUMNS, sessions, sessionKey, { column: COLUMNS[0], isDescending: false })
        : noSessions(is_complete && !isPaged),
      isPaged && footer,
    ],
  };
}

function foundSessions() {
  const { sessions, readCount, waiting, isComplete, further } = searchSessions();
  if (waiting && sessions.length === 0) return { list: pending(waiting) };
  const caveat = further ? "Not all sessions were read" : !isComplete && UNREPORTED;
  const lookUp = h(
    "a.button",
    { id: "look-up", href: link("/mqtt/session", { client_id: param("q") }) },
    "Look up the last disconnect of this client id",
  );
  const title = caveat ? "No match so far" : "No sessions match";
  return {
    isComplete,
    summary: tally(sessions.length, "session", caveat),
    list: [
      sessions.length
        ? sortedTable(COLUMNS, sessions, sessionKey, "client")
        : emptyState({ icon: "search", title, action: param("q") && lookUp }),
      further &&
        h(
          "footer.pager",
          h("span.muted", `Only ${plural(readCount, "session")} were searched and sorted`),
          pageLink("Read more", linkHere({ scan: further })),
        ),
    ],
  };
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

function backlogCaveat({ is_backlog_exact, subscriptions, shared_backlog }) {
  if (shared_backlog != null)
    return `Not counted: ${plural(shared_backlog, "message")} for its shared subscriptions`;
  if (subscriptions?.some(({ filter }) => filter.startsWith("$share/")))
    return "Messages that wait for a shared subscription are not counted";
  return !is_backlog_exact && "Not all messages were counted";
}

function noSessions(isCertain) {
  return emptyState({
    icon: "sessions",
    title: isCertain ? "No MQTT sessions" : "No MQTT sessions were found",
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
  const caveat = backlogCaveat(session);
  const backlog = figureText(session.backlog, count, caveat) + (caveat ? `. ${caveat}` : "");
  return [
    pageHeader(session.client_id, {
      chips: [stateChip(session), sessionChips(session)],
      actions: may("alter") && [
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
        value: figure(session.backlog, count, caveat),
        note: caveat || "Not sent yet",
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
