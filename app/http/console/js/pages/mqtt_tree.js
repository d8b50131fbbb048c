// The tree of MQTT topic names and subscriptions. Each open level is one query.

import { addressOption, clusterQuery, hiddenCaveat, sessionQuery } from "../cluster.js";
import { h } from "../dom.js";
import { count, duration, plural, sentence, shortTimestamp } from "../format.js";
import { spelled } from "../names.js";
import { API_PAGE_LEN, queryPages } from "../paging.js";
import { linkHere, navigate, param, recordLink, route } from "../router.js";
import { query, reloadShown } from "../store.js";
import { openDialog } from "../ui/dialog.js";
import { UNREPORTED, figure } from "../ui/figure.js";
import { icon } from "../ui/icons.js";
import { panel, panelLink, split } from "../ui/panel.js";
import { explained, preview, protocolSections, valueSection } from "../ui/record.js";
import { explanations, sorted, table, tableFrame } from "../ui/table.js";
import {
  VERBATIM,
  apiMessage,
  breakable,
  chip,
  emptyState,
  iconButton,
  notice,
  pageHeader,
  pending,
  searchField,
  sessionLink,
} from "../ui/widgets.js";
import { chartSection } from "./mqtt_chart.js";
import { mqttPublishForm } from "./publish.js";
import { clearRetained } from "./retained.js";
import { treeSearch } from "./tree_search.js";

const PAGE_LEN = 100;
// A level is sorted as a whole up to this many pages of the API, which orders by character.
const SORTED_PAGE_COUNT = 4;
// Below this width, records.css lets the panel cover the tree.
const NARROW = matchMedia("(max-width: 1150px)");
const INTERVAL_MS = 4000;
const SUBSCRIBERS_SHOWN = 100;
const SEARCH_DELAY_MS = 300;
const HISTORY_LEN = 20;
const TABLE_PX = 880;
const TERMS = [
  [
    "Latest message",
    "The last message that was published to this name, or else its retained message",
  ],
  ["Last seen", "How long ago a message was published at or below this level"],
  ["Names", "The topic names at and below this level that have a message in the log"],
  ["Retained", "The retained messages at and below this level"],
  ["Subscriptions", "The subscriptions whose filter is at or below this level"],
];
// Why names without a retained message may be missing, by the response's `coverage`.
const COVERAGE = {
  searching: "Older messages are still being read, so more names may appear.",
  recent:
    "There are too many messages to list every name, so the tree has the most recent ones. To see another name, enter it above.",
  denied:
    "Names without a retained message are hidden, because `mqtt.replay.enable` is false and you are not a super user.",
};

export function mqttTreePage() {
  const root = level(null);
  const path = param("path");
  const content = [
    pageHeader("MQTT topic tree", {
      text: "The names that devices publish to, retained messages and subscriptions, by topic level.",
      actions: publishLink("publish", "a.button.primary"),
    }),
    root.data &&
      !root.data.is_complete &&
      notice("warn", "A broker is unavailable, so parts of the tree may be missing."),
    COVERAGE[root.data?.coverage] && notice("info", apiMessage(COVERAGE[root.data.coverage])),
    split(
      h(
        "section.card",
        h("div.toolbar", searchField("Find a part of a name", SEARCH_DELAY_MS), nameField(path)),
        listing(root),
      ),
      param("publish") ? publishPanel(path) : path !== null && details(path),
    ),
  ];
  return { title: "Topic tree", section: "/mqtt/tree", content };
}

function listing(root) {
  if (!root.data) return pending(root);
  if (param("q")) return treeSearch(param("q"));
  return root.data.children.length ? tree() : emptyTree(root.data);
}

function mayPublish() {
  return sessionQuery().data.mode !== "read";
}

function publishLink(id, selector) {
  const attributes = { id, ...panelLink({ publish: "mqtt" }) };
  return mayPublish() && h(selector, attributes, icon("send"), "Publish");
}

function publishPanel(path) {
  const form = mqttPublishForm(isName(path) ? path : "", reloadShown);
  return panel("Publish a message", linkHere({ publish: null }), form);
}

function isName(path) {
  return /^[^+#]+$/.test(path ?? "");
}

function nameActions(path, isRetained) {
  const clear = { id: "clear", type: "button", onclick: () => openDialog(clearRetained(path)) };
  return h(
    "section.part",
    h(
      "div.line",
      publishLink("publish-here", "a.button.small"),
      isRetained && h("button.button.small.danger", clear, "Clear the retained message"),
    ),
  );
}

// A name that is too old for the tree may still have a history.
function nameField(path) {
  const label = "Open a name or filter";
  return h(
    "label.search",
    icon("search"),
    h("input", {
      name: "path",
      placeholder: label,
      "aria-label": label,
      ...VERBATIM,
      onkeydown: ({ key, target }) => {
        if (key === "Enter") navigate({ path: target.value || path, publish: null });
      },
    }),
  );
}

// `path` is null for the root. The empty path is the first level of a topic such as "/a".
function level(path) {
  return query("mqtt/tree", { path, limit: API_PAGE_LEN }, { intervalMs: INTERVAL_MS });
}

// The levels in the parameter `open` are expanded, and so are the ancestors of the selected level.
function openPaths() {
  const levels = param("path")?.split("/") ?? [];
  return new Set([
    ...route.params.getAll("open"),
    ...levels.slice(1).map((_, index) => levels.slice(0, index + 1).join("/")),
  ]);
}

function tree() {
  const heading = h(
    "tr",
    h("th", "Topic level"),
    h("th.wide", "Latest message"),
    h("th.number", "Last seen"),
    h("th.number", "Names"),
    h("th.number", "Retained"),
    h("th.number", "Subscriptions"),
  );
  const body = h("tbody", rows(null, 0, openPaths()));
  return [tableFrame(TABLE_PX, h("table.tree", h("thead", heading), body)), explanations(TERMS)];
}

// The parameter `more` has one entry for each further page of a level that is shown.
function rows(path, depth, open) {
  const id = path === null ? "" : `/${path}`;
  const more = route.params.getAll("more");
  const indent = { "--depth": depth };
  const remark = (content) =>
    h(
      "tr",
      { key: `remark ${id}`, style: indent },
      h("td", { colspan: 6 }, h("div.line.muted", h("span.leaf"), content)),
    );
  const shownCount = PAGE_LEN * (1 + more.filter((entry) => entry === id).length);
  const pageCount = Math.max(SORTED_PAGE_COUNT, Math.ceil(shownCount / API_PAGE_LEN));
  const { responses, waiting, isWhole } = queryPages("mqtt/tree", { path }, pageCount, INTERVAL_MS);
  const children = responses.flatMap((data) => data.children.map((child) => ({ child, data })));
  const shown = sorted(children, ({ child }) => child.level).slice(0, shownCount);
  const result = shown.flatMap(({ child, data }) => {
    const isOpen = child.has_children && open.has(child.path);
    const below = isOpen ? rows(child.path, depth + 1, open) : [];
    return [row(child, data, indent, isOpen, open), ...below];
  });
  if (waiting) result.push(remark(waiting.error ? sentence(waiting.error.message) : "Loading…"));
  else if (!isWhole || children.length > shownCount)
    result.push(
      remark([
        h("a", { href: linkHere({ more: [...more, id] }) }, "Show more"),
        !isWhole && `(only ${count(children.length)} are sorted, so some may be missing between)`,
      ]),
    );
  return result;
}

function row(child, response, indent, isOpen, open) {
  const caveat = !response.is_complete && UNREPORTED;
  const namesCaveat = caveat || (response.coverage !== "all" && "Not all names are known");
  const { path } = child;
  const isBelow = (other) => other.startsWith(`${path}/`);
  const toggle = () =>
    navigate(
      isOpen
        ? {
            open: [...open].filter((other) => other !== path && !isBelow(other)),
            path: isBelow(param("path") ?? "") ? null : param("path"),
          }
        : { open: [...open, path] },
      { replace: true },
    );
  const opened = [...new Set(child.has_children ? [...open, path] : open)];
  // The panel would cover the names that the tap reveals, so it takes a second tap.
  const target =
    NARROW.matches && child.has_children && !isOpen
      ? { href: linkHere({ open: opened }) }
      : panelLink({ path, open: opened, publish: null });
  const isSelected = param("path") === path;
  const message = child.latest ?? child.preview;
  return h(
    "tr",
    { key: `level ${path}`, class: isSelected && "selected", style: indent },
    h(
      "td",
      h(
        "div.line",
        child.has_children
          ? iconButton(isOpen ? "down" : "right", isOpen ? "Collapse" : "Expand", toggle, {
              "aria-expanded": isOpen,
            })
          : h("span.leaf"),
        h(
          "a.name",
          {
            ...target,
            title: path,
            "aria-current": isSelected,
            class: ["+", "#"].includes(child.level) && "wildcard",
          },
          child.level ? breakable(child.level) : h("span.absent", "empty level"),
        ),
      ),
    ),
    h("td.wide.excerpt", message && h("code", preview(message))),
    h("td.number", { "data-label": "Last seen" }, age(child.last_published_ms)),
    countCell("Names", child.published, namesCaveat),
    countCell("Retained", child.retained, caveat),
    countCell("Subscriptions", child.subscriptions, caveat || hiddenCaveat()),
  );
}

function countCell(label, value, caveat) {
  return h(
    "td.number",
    { class: value === 0 && !caveat && "zero", "data-label": label },
    figure(value, count, caveat),
  );
}

// By the cluster's clock, because that of the browser may be wrong.
function age(timestampMs) {
  const nowMs = clusterQuery().data?.time_ms;
  if (timestampMs == null || nowMs == null) return null;
  const seconds = Math.floor((nowMs - timestampMs) / 1000);
  return seconds < 1 ? "just now" : `${duration(seconds)} ago`;
}

function emptyTree({ is_complete, coverage }) {
  const isCertain = is_complete && coverage === "all" && !hiddenCaveat();
  return emptyState({
    icon: "tree",
    title: `No MQTT messages or subscriptions${isCertain ? "" : " are known"}`,
    text: "Publish a message, or subscribe to a topic filter.",
    commands: [
      `highwater pub sensors/kitchen 21.5${addressOption("mqtt")}`,
      `highwater sub 'sensors/#'${addressOption("mqtt")}`,
    ],
  });
}

function details(path) {
  const node = level(path);
  const { message, kafka_topic, subscribers, is_complete } = node.data ?? {};
  const caveat = is_complete ? hiddenCaveat() : UNREPORTED;
  const browse =
    message?.kafka &&
    kafka_topic &&
    ((label) => h("a", { href: recordLink(kafka_topic, message) }, label));
  const close = linkHere({ path: null, open: [...openPaths()] });
  return panel(
    h("code", spelled(path) || "(empty level)"),
    close,
    !node.data
      ? pending(node)
      : [
          mayPublish() && isName(path) && nameActions(path, message != null),
          path !== "" && chartSection(path),
          message
            ? [
                valueSection(message, browse && browse("Open the record")),
                protocolSections(message),
                browse && h("section.part", browse(`Show the record in ${kafka_topic}`)),
              ]
            : !/[+#]/.test(path) &&
              h("section.part", h("p.muted", `No retained message${caveat ? " is known" : ""}.`)),
          isName(path) && history(path),
          h(
            "section.part.subscribers",
            h(
              "header",
              h("h3", "Subscribers of exactly this filter"),
              h("span.muted", figure(subscribers?.length, count, caveat)),
            ),
            subscribers
              ?.slice(0, SUBSCRIBERS_SHOWN)
              .map(({ client_id, user, qos, share }) =>
                h(
                  "div.line",
                  sessionLink(client_id, user),
                  chip(`QoS ${qos}`),
                  share != null && chip(`$share/${share}`, "mqtt", "Shared subscription"),
                ),
              ),
            subscribers?.length > SUBSCRIBERS_SHOWN &&
              h("p.remark", `And ${plural(subscribers.length - SUBSCRIBERS_SHOWN, "other")}.`),
          ),
        ],
  );
}

function history(topic) {
  const result = query("mqtt/history", { topic, limit: HISTORY_LEN }, { intervalMs: INTERVAL_MS });
  const time = (message) => {
    const text = shortTimestamp(message.timestamp_ms);
    const { kafka_topic } = message;
    return kafka_topic ? h("a", { href: recordLink(kafka_topic, message) }, text) : text;
  };
  const columns = [
    { title: "Time", cell: time },
    { title: "Payload", isWide: true, cell: ({ value }) => explained(value) },
    { title: "QoS", isNumber: true, cell: ({ qos }) => String(qos) },
  ];
  const key = (it) => `${it.kafka_topic} ${it.partition} ${it.offset} ${it.timestamp_ms}`;
  const { messages, is_complete } = result.data ?? {};
  return h(
    "section.part.history",
    h("header", h("h3", "History"), h("span.muted", "newest first")),
    !messages
      ? pending(result)
      : messages.length
        ? table(columns, messages, key)
        : h("p.muted", `No stored message${hiddenCaveat() ? " that you may see" : ""} was found.`),
    is_complete === false &&
      notice("warn", "A partition was not searched in time, so messages may be missing."),
  );
}
