// Tables whose sort order and page are URL parameters.

import { h } from "../dom.js";
import { count } from "../format.js";
import { linkHere, param } from "../router.js";
import { icon } from "./icons.js";

const PAGE_LEN = 50;
const collator = new Intl.Collator("en", { numeric: true });

/**
 * A table of `rows`, each identified by `key(row)`.
 *
 * A column is `{title, cell, id, sort, isNumber, isWide, hint}`. It is sortable if it has `id` and
 * `sort(row)`. A wide column takes the remaining width and truncates its text.
 */
export function table(columns, rows, key, order = null) {
  const classOf = (column) => (column.isNumber ? "number" : column.isWide ? "wide" : null);
  return h(
    "div.scroller",
    h(
      "table",
      h(
        "thead",
        h(
          "tr",
          columns.map((column) => heading(column, classOf(column), order)),
        ),
      ),
      h(
        "tbody",
        rows.map((row) =>
          h(
            "tr",
            { key: key(row) },
            columns.map((column) => h("td", { class: classOf(column) }, column.cell(row))),
          ),
        ),
      ),
    ),
  );
}

/** A table with sorting and paging. `defaultSort` is a column's id, after "-" for descending. */
export function sortedTable(columns, rows, key, defaultSort) {
  const order = parseOrder(columns, param("sort")) ?? parseOrder(columns, defaultSort);
  const { items, footer } = paged(sorted(rows, order.column.sort, order.isDescending));
  return [table(columns, items, key, order), footer];
}

/** A copy of `rows` ordered by `value(row)`. Unknown values are last in both directions. */
export function sorted(rows, value, isDescending = false) {
  const compare = ([a], [b]) => {
    if (a == null || b == null) return (a == null) - (b == null);
    return (typeof a === "string" ? collator.compare(a, b) : a - b) * (isDescending ? -1 : 1);
  };
  return rows
    .map((row) => [value(row), row])
    .sort(compare)
    .map(([, row]) => row);
}

/** The items on the page that the URL selects, and a footer with links to the adjacent pages. */
export function paged(all, pageLen = PAGE_LEN) {
  const pageCount = Math.max(1, Math.ceil(all.length / pageLen));
  const page = Math.min(Math.max(parseInt(param("page"), 10) || 1, 1), pageCount);
  const start = (page - 1) * pageLen;
  const items = all.slice(start, start + pageLen);
  const to = (number) =>
    number === page || number < 1 || number > pageCount ? null : linkHere({ page: number });
  const footer =
    pageCount > 1 &&
    h(
      "footer.pager",
      h("span.muted", `${count(start + 1)}–${count(start + items.length)} of ${count(all.length)}`),
      pageLink("First", to(1)),
      pageLink([icon("left"), "Previous"], to(page - 1), "prev"),
      pageLink(["Next", icon("right")], to(page + 1), "next"),
      pageLink("Last", to(pageCount)),
    );
  return { items, footer };
}

/** A link in the footer of a table; disabled if `href` is null. */
export function pageLink(label, href, rel = null) {
  return h("a.button.small", { href, rel, "aria-disabled": href === null }, label);
}

function parseOrder(columns, text) {
  const column = columns.find(({ id, sort }) => sort && id === text?.replace(/^-/, ""));
  return column && { column, isDescending: text.startsWith("-") };
}

function heading(column, className, order) {
  const attributes = { class: className, scope: "col", title: column.hint };
  if (!order || !column.sort) return h("th", attributes, column.title);
  const isCurrent = order.column === column;
  const isNextDescending = isCurrent ? !order.isDescending : column.isNumber;
  const href = linkHere({ sort: (isNextDescending ? "-" : "") + column.id, page: null });
  return h(
    "th",
    {
      ...attributes,
      "aria-sort": isCurrent ? (order.isDescending ? "descending" : "ascending") : null,
    },
    h(
      "a",
      { href, "data-sort": column.id },
      column.title,
      isCurrent && icon(order.isDescending ? "down" : "up"),
    ),
  );
}
