// The state of the console, kept in the fragment of the URL as `#/PATH?PARAMETERS`.

import { redrawNow } from "./dom.js";

/** The current path and parameters. */
export const route = parse();

/** A parameter of the current URL, or null. The empty string is a value. */
export function param(name) {
  return route.params.get(name);
}

/** A parameter that must be one of `choices`; the first is the default. */
export function choice(name, choices) {
  return choices.includes(param(name)) ? param(name) : choices[0];
}

/** Sets `changes` in a query string. null removes a parameter, and an array repeats it. */
export function queryString(changes, base = "") {
  const params = new URLSearchParams(base);
  for (const [name, value] of Object.entries(changes)) {
    params.delete(name);
    for (const item of [value ?? []].flat()) params.append(name, item);
  }
  return String(params) && `?${params}`;
}

/** The URL of a page. */
export function link(path, params = {}) {
  return `#${path}${queryString(params)}`;
}

/** The URL of the current page with some parameters changed. */
export function linkHere(changes) {
  return `#${route.path}${queryString(changes, route.params)}`;
}

/** The URL of the message browser of `topic`, positioned at one record. */
export function recordLink(topic, { partition, offset }) {
  const record = `${partition}:${offset}`;
  return link("/topic", { name: topic, tab: "messages", partition, from: offset, record });
}

/** Changes parameters of the current page, as a new history entry unless `replace` is set. */
export function navigate(changes, { replace = false } = {}) {
  const url = linkHere(changes);
  if (url === location.hash) return;
  history[replace ? "replaceState" : "pushState"]({ isVisited: true }, "", url);
  Object.assign(route, parse());
  redrawNow();
}

function parse() {
  const [, path, query] = /^#?([^?]*)\??(.*)$/s.exec(location.hash);
  return { path: path || "/", params: new URLSearchParams(query) };
}

// Fires for links to a fragment as well as for back and forward.
addEventListener("popstate", () => {
  const subject = () => [route.path, param("name"), param("client_id")].join("\n");
  const page = () => [param("page"), param("after")].join("\n");
  const [subjectBefore, pageBefore] = [subject(), page()];
  Object.assign(route, parse());
  redrawNow();
  if (subject() !== subjectBefore) document.querySelector("main")?.focus({ preventScroll: true });
  // The browser restores the scroll position of an entry that was visited before.
  if (history.state?.isVisited) return;
  history.replaceState({ isVisited: true }, "");
  if (subject() !== subjectBefore || page() !== pageBefore) scrollTo(0, 0);
});
history.replaceState({ isVisited: true }, "");
