// Tables whose sort order and page are URL parameters.

import { h } from "../dom.js";
import { count } from "../format.js";
import { linkHere, param } from "../router.js";
import { icon } from "./icons.js";
import { properties } from "./widgets.js";

const PAGE_LEN = 50;
// The width in px that a column needs. A table that has less shows each row as a block.
const COLUMN_PX = { number: 90, wide: 190, controls: 50, other: 150 };
// What a page has on a screen of 1,280 px. Names wrap, so this suffices for any table.
const TABLE_PX_MAX = 960;
const collator = new Intl.Collator("en", { numeric: true });

/**
 * A table of `rows`, each identified by `key(row)`.
 *
 * A column is `{title, cell, id, sort, isNumber, isWide, isControls, hint}`. It is sortable if it has
 * `id` and `sort(row)`. A wide column takes the remaining width and wraps its text. `hint` explains
 * the column below the table. The first column names the row.
 */
export function table(columns, rows, key, order = null) {
  const kindOf = ({ isNumber, isWide, isControls }) =>
    isNumber ? "number" : isWide ? "wide" : isControls ? "controls" : "other";
  const widthPx = columns.reduce((total, column) => total + COLUMN_PX[kindOf(column)], 0);
  const cell = (row) => (column, index) => {
    const hasLabel = typeof column.title === "string" && (index > 0 || column.isNumber);
    const attributes = { class: kindOf(column), "data-label": hasLabel && column.title };
    return h("td", attributes, column.cell(row));
  };
  return [
    tableFrame(
      Math.min(widthPx, TABLE_PX_MAX),
      h(
        "table.list",
        h(
          "thead",
          { class: order && "sortable" },
          h(
            "tr",
            columns.map((column) => heading(column, kindOf(column), order)),
          ),
        ),
        h(
          "tbody",
          rows.map((row) => h("tr", { key: key(row) }, columns.map(cell(row)))),
        ),
      ),
    ),
    explanations(columns.filter(({ hint }) => hint).map(({ title, hint }) => [title, hint])),
  ];
}

/** Holds a table. If it is narrower than `widthPx`, tables.css shows each row as a block. */
export function tableFrame(widthPx, content) {
  return h("div.scroller", { style: { fontSize: `${widthPx}px` } }, content);
}

/** Explains the terms of a table, each `[term, text]`. A touch screen shows no tooltips. */
export function explanations(terms) {
  return (
    terms.length > 0 &&
    h("details.explanations", h("summary", "What the columns mean"), properties(terms))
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
