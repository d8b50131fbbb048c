// Finds the MQTT names that contain a text. The API lists one level at a time, so this walks the tree.

import { get } from "../api.js";
import { h, redraw } from "../dom.js";
import { clock, plural } from "../format.js";
import { API_PAGE_LEN } from "../paging.js";
import { tally } from "../ui/figure.js";
import { panelLink } from "../ui/panel.js";
import { paged, sorted, table } from "../ui/table.js";
import { apiMessage, breakable, emptyState, noMatches, notice, skeleton } from "../ui/widgets.js";

// A tree may have millions of levels. After this many requests or matches, the user decides.
const REQUESTS_MAX = 300;
const MATCHES_MAX = 1000;

/**
 * @typedef {{path: string, has_children: boolean}} Child
 * @typedef {object} Search
 * @property {string} text In lower case.
 * @property {{path: ?string, after: ?string}[]} unread The pages of levels that are still to be read.
 * @property {Child[]} matches All names below a match also match, and are not listed.
 * @property {boolean} isPartial Whether a response lacked names.
 * @property {boolean} isRunning
 * @property {?string} error
 * @property {number} startedAt
 */

/** @type {?Search} */
let current = null;

/** Ends the search and forgets its results. The next draw of the page starts it again. */
export function discardTreeSearch() {
  current = null;
}

/** @param {string} text */
export function treeSearch(text) {
  if (current?.text !== text.toLowerCase()) {
    current = {
      text: text.toLowerCase(),
      unread: [{ path: null, after: null }],
      matches: [],
      isPartial: false,
      isRunning: false,
      error: null,
      startedAt: Date.now(),
    };
    walk(current);
  }
  const search = current;
  const { matches, unread, isRunning, isPartial, error } = search;
  const caveat = (unread.length > 0 || isPartial) && "Not all names were searched";
  const further = { id: "further", type: "button", onclick: () => walk(search) };
  return [
    h(
      "div.progress",
      h(
        "span.muted",
        tally(matches.length, "name", caveat),
        ` · as of ${clock(search.startedAt)}`,
        unread.length > 0 && ` · ${plural(unread.length, "level")} not searched yet`,
      ),
      unread.length > 0 && !isRunning && h("button.button.small", further, "Search further"),
    ),
    error && notice("bad", apiMessage(error)),
    matches.length > 0 ? results(matches) : isRunning ? skeleton() : nothingFound(caveat),
  ];
}

/** @param {string | false} caveat */
function nothingFound(caveat) {
  if (!caveat) return noMatches("names");
  const empty = { icon: "search", title: "No match so far", text: `${caveat}.` };
  return emptyState({ ...empty, action: null, tone: null });
}

/** @param {Child[]} matches */
function results(matches) {
  /** @param {Child} child */
  const name = ({ path }) => path;
  /** @param {Child} child */
  const cell = ({ path, has_children }) => {
    // A branch is shown in the tree, where the names below it are.
    const branch = has_children && { q: null, page: null, open: path };
    const target = panelLink({ path, publish: null, ...branch });
    return h("a.name", { ...target, title: path }, breakable(path), has_children && "/…");
  };
  const { items, footer } = paged(sorted(matches, name));
  return [table([{ title: "Name", isWide: true, cell }], items, name), footer];
}

/** @param {Search} search */
async function walk(search) {
  Object.assign(search, { isRunning: true, error: null });
  const matchesMax = search.matches.length + MATCHES_MAX;
  for (let count = 0; count < REQUESTS_MAX && search.matches.length < matchesMax; count++) {
    if (current !== search || search.unread.length === 0) break;
    try {
      await readNext(search);
    } catch (error) {
      search.error = /** @type {Error} */ (error).message;
      break;
    }
    redraw();
  }
  search.isRunning = false;
  redraw();
}

/** @param {Search} search */
async function readNext(search) {
  const [{ path, after }] = search.unread;
  const level = await get("mqtt/tree", { path, after, limit: API_PAGE_LEN });
  if (level.next == null) search.unread.shift();
  else search.unread[0] = { path, after: level.next };
  search.isPartial ||= !level.is_complete || level.coverage !== "all";
  for (const child of /** @type {Child[]} */ (level.children)) {
    if (child.path.toLowerCase().includes(search.text)) search.matches.push(child);
    else if (child.has_children) search.unread.push({ path: child.path, after: null });
  }
}
