// The page for a list of administered objects, such as users or bridges.

import { sessionQuery } from "../cluster.js";
import { h } from "../dom.js";
import { route } from "../router.js";
import { query } from "../store.js";
import { mayAdminister } from "./dialog.js";
import { tally } from "./figure.js";
import { paged, table } from "./table.js";
import {
  apiMessage,
  emptyState,
  matchesSearch,
  noMatches,
  notice,
  pageHeader,
  pending,
  searchField,
} from "./widgets.js";

// These lists change rarely, and each denied request is an audit record.
const INTERVAL_MS = 10_000;

/** The query of `/api/admin/PATH`. */
export function adminQuery(path, params = {}) {
  return query(`admin/${path}`, params, { intervalMs: INTERVAL_MS });
}

/** Says why a page has no buttons. */
export function modeNotice() {
  const text =
    sessionQuery().data.mode === "read"
      ? "This console is read-only (`console.mode=read`)."
      : "To make changes here, start the broker with `console.mode=admin`.";
  return !mayAdminister() && notice("info", apiMessage(text));
}

/** Lists `rows`, which come from the query `source`. The search covers `key(row)` and `searched(row)`. */
export function listPage({
  title,
  text,
  actions,
  warning,
  notices,
  caveat,
  source,
  rows,
  key,
  searched = () => [],
  columns,
  noun,
  empty,
  searchDelayMs,
  isReadOnly,
}) {
  const found = rows?.filter((row) => [key(row), ...searched(row)].some(matchesSearch));
  const list = () => {
    const { items, footer } = paged(found);
    if (items.length) return [table(columns, items, key), footer];
    if (caveat) return emptyState({ icon: "warning", title: `No ${noun}s are known` });
    return route.params.get("q") ? noMatches(`${noun}s`) : emptyState(empty);
  };
  const content = [
    pageHeader(title, { text, actions: rows && actions }),
    !isReadOnly && modeNotice(),
    warning && notice("warn", warning),
    notices,
    h(
      "section.card",
      h(
        "div.toolbar",
        searchField(`Search ${noun}s`, searchDelayMs),
        found && h("span.summary", tally(found.length, noun, caveat)),
      ),
      found ? list() : pending(source),
    ),
  ];
  return { title, section: route.path, content };
}
