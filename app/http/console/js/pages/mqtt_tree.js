// The tree of MQTT topics with retained messages or subscriptions. Each open level is one query.

import { addressOption } from "../cluster.js";
import { h } from "../dom.js";
import { count, plural, sentence, shortTimestamp } from "../format.js";
import { linkHere, navigate, param, recordLink, route } from "../router.js";
import { query } from "../store.js";
import { icon } from "../ui/icons.js";
import { panel, panelLink, split } from "../ui/panel.js";
import { preview, protocolSections, valueSection } from "../ui/record.js";
import { table } from "../ui/table.js";
import {
  chip,
  emptyState,
  figure,
  iconButton,
  notice,
  pageHeader,
  pending,
  sessionLink,
} from "../ui/widgets.js";

const PAGE_LEN = 100;
const INTERVAL_MS = 4000;
const INDENT_PX = 18;
const SUBSCRIBERS_SHOWN = 100;
const HISTORY_LEN = 20;

export function mqttTreePage() {
  const root = level(null);
  const path = param("path");
  const content = [
    pageHeader("MQTT topic tree", {
      text: "Retained messages and subscriptions, by topic level.",
      actions: nameField(path),
    }),
    root.data &&
      !root.data.is_complete &&
      notice("warn", "A broker is unavailable, so parts of the tree may be missing."),
    split(
      h(
        "section.card",
        !root.data ? pending(root) : root.data.children.length ? tree() : emptyTree(),
      ),
      path !== null && details(path),
    ),
  ];
  return { title: "Topic tree", section: "/mqtt/tree", content };
}

// A name without a retained message or a subscription is not in the tree, but may have a history.
function nameField(path) {
  const label = "Open a topic name";
  return h(
    "label.search",
    icon("search"),
    h("input", {
      name: "path",
      placeholder: label,
      "aria-label": label,
      autocomplete: "off",
      spellcheck: "false",
      onkeydown: ({ key, target }) => {
        if (key === "Enter") navigate({ path: target.value || path });
      },
    }),
  );
}

// `path` is null for the root. The empty path is the first level of a topic such as "/a".
function level(path, after = null) {
  return query("mqtt/tree", { path, after, limit: PAGE_LEN }, { intervalMs: INTERVAL_MS });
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
  return h(
    "div.scroller",
    h(
      "table.tree",
      h(
        "thead",
        h(
          "tr",
          h("th", "Topic level"),
          h("th.wide", "Retained message"),
          h("th.number", { title: "Retained messages at and below this level" }, "Retained"),
          h("th.number", { title: "Subscriptions at and below this level" }, "Subscriptions"),
        ),
      ),
      h("tbody", rows(null, 0, openPaths())),
    ),
  );
}

// The parameter `more` has one entry for each further page of a level that is shown.
function rows(path, depth, open) {
  const id = path === null ? "" : `/${path}`;
  const more = route.params.getAll("more");
  const indent = { paddingLeft: `${depth * INDENT_PX}px` };
  const remark = (content) =>
    h(
      "tr",
      { key: `remark ${id}` },
      h("td", { colspan: 4 }, h("div.line.muted", { style: indent }, h("span.leaf"), content)),
    );
  const result = [];
  let after = null;
  for (let page = 0; page <= more.filter((entry) => entry === id).length; page++) {
    const { data, error } = level(path, after);
    if (!data) return [...result, remark(error ? sentence(error.message) : "Loading…")];
    for (const child of data.children) {
      const isOpen = child.has_children && open.has(child.path);
      result.push(
        row(child, indent, isOpen, open),
        ...(isOpen ? rows(child.path, depth + 1, open) : []),
      );
    }
    after = data.next;
    if (after == null) return result;
  }
  return [...result, remark(h("a", { href: linkHere({ more: [...more, id] }) }, "Show more"))];
}

function row(child, indent, isOpen, open) {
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
  const target = panelLink({
    path,
    open: [...new Set(child.has_children ? [...open, path] : open)],
  });
  const isSelected = param("path") === path;
  return h(
    "tr",
    { key: `level ${path}`, class: isSelected && "selected" },
    h(
      "td",
      h(
        "div.line",
        { style: indent },
        child.has_children
          ? iconButton(isOpen ? "down" : "right", isOpen ? "Collapse" : "Expand", toggle, {
              "aria-expanded": isOpen,
            })
          : h("span.leaf"),
        h(
          "a.name.clipped",
          {
            ...target,
            title: path,
            "aria-current": isSelected,
            class: ["+", "#"].includes(child.level) && "wildcard",
          },
          child.level || h("span.absent", "empty level"),
        ),
      ),
    ),
    h("td.wide", child.preview && h("code", preview(child.preview))),
    h("td.number", figure(count(child.retained))),
    h("td.number", figure(count(child.subscriptions))),
  );
}

function emptyTree() {
  return emptyState({
    icon: "tree",
    title: "No retained messages or subscriptions",
    text: "Publish a retained message, or subscribe to a topic filter.",
    commands: [
      `highwater pub sensors/kitchen 21.5 --retain${addressOption("mqtt")}`,
      `highwater sub 'sensors/#'${addressOption("mqtt")}`,
    ],
  });
}

function details(path) {
  const node = level(path);
  const { message, kafka_topic, subscribers } = node.data ?? {};
  const browse =
    message?.kafka &&
    kafka_topic &&
    ((label) => h("a", { href: recordLink(kafka_topic, message) }, label));
  const close = linkHere({ path: null, open: [...openPaths()] });
  return panel(
    h("code", path || "(empty level)"),
    close,
    !node.data
      ? pending(node)
      : [
          message
            ? [
                valueSection(message, browse && browse("Open the record")),
                protocolSections(message),
                browse && h("section.part", browse(`Show the record in ${kafka_topic}`)),
              ]
            : h("section.part", h("p.muted", "This topic has no retained message.")),
          /^[^+#]+$/.test(path) && history(path),
          h(
            "section.part.subscribers",
            h(
              "header",
              h("h3", "Subscribers of exactly this filter"),
              h("span.muted", count(subscribers?.length)),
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
    { title: "Payload", isWide: true, cell: ({ value }) => h("code", preview(value)) },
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
        : h("p.muted", "No stored message was found for this topic name."),
    is_complete === false &&
      notice("warn", "A partition was not searched in time, so messages may be missing."),
  );
}
