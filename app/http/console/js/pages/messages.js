// The message browser: a list of records, and a panel with one record or the publish form.

import { addressOption } from "../cluster.js";
import { h, redraw } from "../dom.js";
import { bytes, clock, count, plural, ranges, shortTimestamp, sum, timestamp } from "../format.js";
import { RecordReader } from "../record_reader.js";
import { link, linkHere, navigate, param, route } from "../router.js";
import { query } from "../store.js";
import { panel, panelLink, split } from "../ui/panel.js";
import {
  narrowPreview,
  originChip,
  preview,
  protocolSections,
  valueSection,
} from "../ui/record.js";
import { tableFrame } from "../ui/table.js";
import { apiMessage, emptyState, failure, notice, pending, skeleton } from "../ui/widgets.js";
import { publishForm } from "./publish.js";
import { currentSearch, seekForm } from "./seek.js";

const TABLE_PX = 620;
const UNAVAILABLE_SHOWN = 10;

// The reader of the search in the URL, that search, and the record in the panel.
let reader = null;
let readerSearch = null;
let selected = null;
// The rows that stay on the screen while the mouse is on a live tail.
let held = null;

export function messagesTab(topic) {
  if (!topic.can_read) {
    const denied = emptyState({
      icon: "lock",
      title: "Not authorized",
      text: "Browsing messages needs READ on the topic.",
    });
    return split(h("section.card", denied), sidePanel(topic));
  }
  const search = currentSearch(topic);
  follow(topic, search);
  return [
    seekForm(topic, search, reloadMessages),
    reader.unavailablePartitions.length > 0 &&
      notice(
        "warn",
        "Some partitions could not be read, so their records may be missing: ",
        h("a", { href: link("/topic", { name: topic.name, unhealthy: 1 }) }, unavailable()),
        ". ",
        h("button.button.small", { id: "again", onclick: reloadMessages }, "Read again"),
      ),
    reader.undecoded &&
      notice("warn", "Some values were searched only as bytes, because ", apiMessage(reader.undecoded)),
    reader.error && reader.hasResponse && notice("bad", apiMessage(reader.error.message)),
    split(h("section.card", results(topic, search)), sidePanel(topic)),
  ];
}

/** Repeats the search. */
export function reloadMessages() {
  reader?.stop();
  reader = null;
  redraw();
}

/** Stops reading and discards the records. */
export function closeMessages() {
  reader?.stop();
  reader = selected = held = null;
}

/** Stops reading if the URL is no longer that of the running search. */
export function closeMessagesUnlessShown() {
  const isShown =
    route.path === "/topic" && param("tab") === "messages" && param("name") === readerSearch?.topic;
  if (!isShown) closeMessages();
}

function unavailable() {
  const all = reader.unavailablePartitions;
  const otherCount = all.length - UNAVAILABLE_SHOWN;
  return (
    ranges(all.slice(0, UNAVAILABLE_SHOWN)) +
    (otherCount > 0 ? ` and ${count(otherCount)} more` : "")
  );
}

function follow({ id }, search) {
  const isNew = !reader || JSON.stringify({ ...search, id }) !== JSON.stringify(readerSearch);
  if (isNew) {
    reader?.stop();
    [reader, readerSearch, held] = [new RecordReader(search), { ...search, id }, null];
  }
  if (param("tail") === "1") {
    if (!reader.isTailing) reader.tail();
  } else if (isNew || (reader.isTailing && !reader.hasResponse)) {
    reader.readPage();
  } else if (reader.isTailing) {
    reader.stop();
  }
}

function results(topic, search) {
  if (!reader.hasResponse) return reader.error ? failure(reader.error, reloadMessages) : skeleton();
  const isNewestFirst = search.from === "latest";
  if (!reader.isTailing || !document.querySelector(".records:hover")) held = null;
  const rows = isNewestFirst ? shownRows().toReversed() : shownRows();
  const moreLabel = isNewestFirst
    ? "Load newer records"
    : reader.isAtEnd
      ? "Check for more"
      : "Load more";
  const more = pageButton("more", moreLabel, () => reader.readPage());
  const older =
    reader.hasOlder && pageButton("older", "Load older records", () => reader.readOlder());
  const [top, bottom] = isNewestFirst ? [more, older] : [older, more];
  const isAtEnd = !isNewestFirst && reader.isAtEnd;
  return [
    h("div.progress", progress(search, isNewestFirst), top),
    rows.length === 0
      ? noRecords(topic, search)
      : tableFrame(
          TABLE_PX,
          h(
            "table.records",
            { onpointermove: hold, onpointerleave: redraw },
            h(
              "thead",
              h(
                "tr",
                h("th", "Time"),
                h("th.number", "Partition"),
                h("th.number", "Offset"),
                h("th.optional", "Origin"),
                h("th.key", "Key"),
                h("th.wide", "Value"),
                h("th.number.optional", "Size"),
              ),
            ),
            h(
              "tbody",
              rows.map((row) => (row.record ? recordRow(row) : gapRow(row))),
            ),
          ),
        ),
    bottom && h("footer.pager", h("span.muted", isAtEnd && "End of the log"), bottom),
  ];
}

function hold({ pointerType }) {
  if (pointerType === "mouse" && reader.isTailing) held ??= reader.rows;
}

function shownRows() {
  return held ?? reader.rows;
}

/** What the filter has not been applied to, or null if that is nothing. */
function unsearched() {
  const older =
    reader.hasOlder &&
    (reader.unsearched > 0 ? plural(reader.unsearched, "older offset") : "older records");
  const parts = [older, !reader.isAtEnd && "newer records"].filter(Boolean);
  return parts.length > 0 ? `Not searched yet: ${parts.join(" and ")}` : null;
}

function pageButton(id, label, read) {
  if (reader.isTailing) return null;
  const [text, onclick] = reader.isLoading
    ? ["Stop searching", () => reader.stop()]
    : [label, read];
  return h("button.button.small", { id, type: "button", onclick }, text);
}

function progress(search, isNewestFirst) {
  const shown = shownRows().filter((row) => row.record).length;
  const skipped = sum(shownRows(), (row) => row.skipped ?? 0);
  const parts = [
    `${plural(shown, "record")}, ${isNewestFirst ? "newest" : "oldest"} first`,
    !reader.isTailing && `as of ${clock(reader.readAt)}`,
    held && "held while the pointer is on the list",
    search.filter && unsearched(),
    skipped > 0 && `skipped ${count(skipped)}`,
  ];
  return h(
    "span.muted",
    reader.isTailing && h("b.live", "Live"),
    parts.filter(Boolean).join(" · "),
  );
}

function recordRow({ key, record }) {
  const isSelected = param("record") === key;
  const changes = { record: key, publish: null, full: null };
  // A click that ends a text selection does not open the record.
  const onclick = ({ target }) =>
    !target.closest("a") && getSelection().isCollapsed && navigate(changes);
  return h(
    "tr",
    { key, "data-record": key, class: isSelected && "selected", onclick },
    h(
      "td",
      h(
        "a",
        {
          ...panelLink(changes),
          "aria-current": isSelected,
          title: timestamp(record.timestamp_ms),
        },
        shortTimestamp(record.timestamp_ms),
      ),
    ),
    h("td.number", { "data-label": "Partition" }, record.partition),
    h("td.number", { "data-label": "Offset" }, count(record.offset)),
    h("td.optional", originChip(record)),
    h("td.key.excerpt", { "data-label": "Key" }, h("code", narrowPreview(record.kafka.key))),
    h("td.wide.excerpt", { "data-label": "Value" }, h("code", preview(record.value))),
    h("td.number.optional.muted", record.value && bytes(record.value.len)),
  );
}

function gapRow({ key, skipped, isTail }) {
  const text = isTail
    ? `skipped ${plural(skipped, "record")} to keep up`
    : `skipped ${plural(skipped, "deleted offset")}`;
  return h("tr.gap", { key }, h("td", { colspan: 7 }, text));
}

function noRecords(topic, search) {
  if (reader.isLoading) return skeleton();
  if (search.filter && !reader.isTailing) {
    const isWhole = !unsearched() && reader.unavailablePartitions.length === 0 && !reader.undecoded;
    return emptyState({
      icon: "search",
      title: isWhole ? "No records match" : "No match so far",
      text: [
        `No record${isWhole ? "" : " that was searched"} contains “${search.filter}”. `,
        "The filter is case-sensitive. ",
        unsearched() && `${unsearched()}.`,
      ],
    });
  }
  if (reader.unavailablePartitions.length > 0)
    return emptyState({ icon: "warning", title: "No records in the partitions that were read" });
  if (search.from !== "latest" && search.from !== "start") {
    return emptyState({ icon: "messages", title: "No records from this position on" });
  }
  const mqtt =
    topic.mqtt_filters?.includes("#") &&
    `highwater pub sensors/kitchen 21.5${addressOption("mqtt")}`;
  return emptyState({
    icon: "messages",
    title: reader.isTailing ? "Waiting for records" : "No records",
    text: "Only committed records are shown.",
    commands: topic.is_internal
      ? []
      : [mqtt || `echo hello | highwater produce ${topic.name}${addressOption("kafka")}`],
  });
}

function sidePanel(topic) {
  const closed = linkHere({ record: null, full: null, publish: null });
  if (param("publish"))
    return panel("Publish a record", closed, publishForm(topic, reloadMessages));
  const [, partition, offset] = /^(\d+):(\d+)$/.exec(param("record")) ?? [];
  if (!offset || !topic.can_read) return null;
  return panel(
    `Partition ${partition}, offset ${count(offset)}`,
    closed,
    recordDetails(topic, partition, offset),
  );
}

function recordDetails(topic, partition, offset) {
  const key = `${partition}:${offset}`;
  const isWanted = (record) => `${record.partition}:${record.offset}` === key;
  // The record stays in the panel after the tail has removed it from the list.
  const listed = shownRows().find((row) => row.key === key)?.record;
  if (listed) selected = { id: topic.id, record: listed };
  else if (selected?.id !== topic.id || !isWanted(selected.record)) selected = null;
  const full = param("full") === "1" || null;
  const single =
    (full || !selected) &&
    query(
      "records",
      { topic: topic.name, partition, from: offset, limit: 1, full },
      { intervalMs: Infinity, version: topic.id },
    );
  const record = (single && single.data?.records.find(isWanted)) || selected?.record;
  if (!record) {
    if (!single.data) return pending(single);
    if (single.data.unavailable_partitions.length > 0)
      return failure({ message: "The partition is unavailable." });
    const text = "The record was deleted, compacted or is not committed.";
    return emptyState({ icon: "search", title: "No record at this offset", text });
  }
  const loadAction = !full
    ? h("a", { id: "full", href: linkHere({ full: 1 }) }, "Load the full value")
    : single.error
      ? apiMessage(single.error.message)
      : !single.data && "Loading…";
  return [valueSection(record, loadAction), protocolSections(record)];
}
