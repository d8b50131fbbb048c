// Small parts that several pages use.

import { h, redraw } from "../dom.js";
import { count, sentence } from "../format.js";
import { spelled } from "../names.js";
import { link, linkHere, navigate, param } from "../router.js";
import { reloadShown } from "../store.js";
import { figureText } from "./figure.js";
import { icon } from "./icons.js";

/** The attributes of a field whose text the browser and the keyboard must not change. */
export const VERBATIM = {
  autocomplete: "off",
  autocapitalize: "none",
  autocorrect: "off",
  spellcheck: "false",
};

const COPIED_MS = 1500;
const BREAKABLE_LEN_MAX = 255;
let lastCopy = { text: null, at: 0 };

/** A label. `tone` is ok, warn, bad, kafka, mqtt or neutral. */
export function chip(text, tone = "neutral", title = null) {
  return h("span.chip", { class: tone, title }, text);
}

/** A name with its spaces `spelled`, and with line break opportunities after its separators. */
export function breakable(given) {
  const name = spelled(given);
  if (name.length > BREAKABLE_LEN_MAX) return name;
  return name.split(/(?<=[^._/][._/])/).map((part, index) => [index > 0 && h("wbr"), part]);
}

/** A link to the page of a topic. */
export function topicLink(name) {
  return h("a.name", { href: link("/topic", { name }), title: name }, breakable(name));
}

/** A link to the page of a consumer group. */
export function groupLink(name) {
  const attributes = { href: link("/group", { name }), title: name };
  return h("a.name", attributes, breakable(name || "(empty id)"));
}

/** A link to the page of an MQTT session. */
export function sessionLink(id, user) {
  return h(
    "a.name",
    { href: link("/mqtt/session", { client_id: id, user }), title: id },
    breakable(id || "(empty id)"),
  );
}

/** The heading of a page. */
export function pageHeader(title, { chips, text, actions } = {}) {
  return h(
    "header.page-header",
    h("div.titles", h("div.title", h("h1", breakable(title)), chips), text && h("p.muted", text)),
    actions && h("div.actions", actions),
  );
}

/** A card with a heading, and `aside` at the right of the heading. */
export function card(title, aside, ...content) {
  return h("section.card", h("header.card-header", h("h2", title), aside), content);
}

/** A row of key figures, each `{label, value, note, tone, href}`. `value` is a `figure`. */
export function stats(items) {
  return h(
    "div.stats",
    items.map(({ label, value, note, tone, href }) =>
      h(
        href ? "a.stat" : "div.stat",
        { href },
        h("span.label", label),
        h("span.value", value),
        note && h("span.note", { class: tone }, note),
      ),
    ),
  );
}

/** A list of `[name, value]`. Pairs whose value is null or false are left out. */
export function properties(pairs) {
  return h(
    "dl.properties",
    pairs.map(
      ([name, value]) => value != null && value !== false && [h("dt", name), h("dd", value)],
    ),
  );
}

/** A message across the page. `tone` is info, warn or bad. */
export function notice(tone, ...content) {
  return h(
    "div.notice",
    { class: tone, role: tone === "bad" ? "alert" : "status" },
    icon(tone === "info" ? "info" : "warning"),
    h("div", content),
  );
}

/** A button that shows only an icon. */
export function iconButton(name, label, onclick, attributes = {}) {
  return h(
    "button.icon-button",
    { type: "button", title: label, "aria-label": label, onclick, ...attributes },
    icon(name),
  );
}

/** A button that copies `text`. Browsers offer the clipboard only over HTTPS and on loopback. */
export function copyButton(text, label = "Copy") {
  const isCopied = lastCopy.text === text && Date.now() - lastCopy.at < COPIED_MS;
  const copied = () => {
    lastCopy = { text, at: Date.now() };
    redraw();
  };
  return (
    navigator.clipboard &&
    iconButton(isCopied ? "check" : "copy", isCopied ? "Copied" : label, () =>
      navigator.clipboard.writeText(text).then(copied, () => {}),
    )
  );
}

/** A shell command to try. */
export function command(text) {
  return h("div.command", h("code", text), copyButton(text, "Copy the command"));
}

/** Says why there is nothing to show, and what to try. */
export function emptyState({ icon: name, title, text, commands = [], action, tone }) {
  return h(
    "div.empty",
    { class: tone },
    h("div.badge", icon(name)),
    h("h3", title),
    text && h("p.muted", text),
    commands.map(command),
    action,
  );
}

/** A message of the API as a sentence, with the parts in backticks as code. */
export function apiMessage(message) {
  const parts = sentence(message).split(/`([^`]+)`/);
  return parts.map((part, index) => (index % 2 ? h("code", part) : part));
}

/** Explains a failed request. */
export function failure(error, retry = reloadShown) {
  const [name, title] =
    { 403: ["lock", "Not authorized"], 404: ["search", "Not found"] }[error.status] ?? [];
  return emptyState({
    icon: name ?? "warning",
    tone: title ? "denied" : "failed",
    title: title ?? (error.status === 503 ? "Temporarily unavailable" : "The request failed"),
    text: apiMessage(error.message),
    action: !title && h("button.button", { type: "button", onclick: () => retry() }, "Try again"),
  });
}

/** A placeholder for rows that are being loaded. */
export function skeleton() {
  return h(
    "div.skeleton",
    { role: "status", "aria-label": "Loading" },
    [1, 2, 3, 4].map(() => h("div")),
  );
}

/** The placeholder or the error of a query that has no data. */
export function pending({ error }) {
  return error ? failure(error) : skeleton();
}

/** A search field for the URL parameter `q`. A change returns to the first page. */
export function searchField(label, delayMs = 0) {
  const oninput = ({ target }) => {
    const apply = () =>
      target.isConnected &&
      navigate(
        { q: target.value || null, page: null, after: null },
        { replace: param("q") !== null },
      );
    clearTimeout(target.timer);
    if (delayMs) target.timer = setTimeout(apply, delayMs);
    else apply();
  };
  return h(
    "label.search",
    icon("search"),
    h("input", {
      type: "search",
      name: "q",
      placeholder: label,
      "aria-label": label,
      ...VERBATIM,
      value: param("q") ?? "",
      oninput,
    }),
    h("kbd", "/"),
  );
}

/** Whether `text` contains the text of the search field, ignoring case. */
export function matchesSearch(text) {
  return text.toLowerCase().includes((param("q") ?? "").trim().toLowerCase());
}

/** The empty state of a search without results. */
export function noMatches(noun) {
  const action = h(
    "a.button",
    { href: linkHere({ q: null, page: null, after: null }) },
    "Clear the search",
  );
  return emptyState({
    icon: "search",
    title: `No ${noun} match`,
    text: `Nothing contains “${param("q")}”.`,
    action,
  });
}

/** A switch for a URL parameter that is 1 or absent. */
export function toggle(name, label) {
  const onchange = ({ target }) => navigate({ [name]: target.checked ? 1 : null, page: null });
  return h(
    "label.toggle",
    h("input", { type: "checkbox", role: "switch", name, checked: param(name) === "1", onchange }),
    label,
  );
}

/** A drop-down list of `[value, label]`. */
export function select(attributes, options) {
  return h(
    "select",
    attributes,
    options.map(([value, label]) => h("option", { key: value, value: String(value) }, label)),
  );
}

/** Adjacent links that set the URL parameter `name` to one of `[value, label]`. */
export function segments(name, current, options) {
  return h(
    "div.segments",
    { role: "group", "aria-label": name },
    options.map(([value, label]) =>
      h(
        "a",
        {
          href: linkHere({ [name]: value }),
          "data-value": value,
          "aria-current": value === current,
        },
        label,
      ),
    ),
  );
}

/** The tabs of a page, each `{label, href, isCurrent, count, caveat}`. */
export function tabs(items) {
  return h(
    "nav.tabs",
    { "aria-label": "Sections" },
    items.map((item) =>
      h(
        "a",
        { href: item.href, "aria-current": item.isCurrent && "page" },
        item.label,
        item.count != null && h("span.count", figureText(item.count, count, item.caveat)),
      ),
    ),
  );
}

/** A bar that is filled to `fraction`, from 0 to 1. */
export function meter(fraction, tone = null) {
  const width = fraction > 0 ? `max(2px, ${Math.min(fraction, 1) * 100}%)` : "0";
  return h("span.meter", { class: tone, "aria-hidden": true }, h("span", { style: { width } }));
}
