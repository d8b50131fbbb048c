// The controls of the message browser, and the search that they put in the URL.

import { h } from "../dom.js";
import { timestamp } from "../format.js";
import { choice, navigate, param } from "../router.js";
import { icon } from "../ui/icons.js";
import { VERBATIM, select } from "../ui/widgets.js";

const LIMITS = ["50", "200", "500"];
const POSITIONS = [
  ["latest", "Newest"],
  ["start", "Oldest"],
  ["offset", "From offset"],
  ["time", "From time"],
];
const DEFAULT_SEEK_BACK_S = 15 * 60;

/** The search in the URL, as parameters of `/api/records`. */
export function currentSearch(topic) {
  return {
    topic: topic.name,
    partition: param("partition"),
    from: (param("tail") !== "1" && param("from")) || "latest",
    filter: param("filter"),
    limit: Number(choice("limit", LIMITS)),
  };
}

/** The controls. Submitting an unchanged search calls `repeat`. */
export function seekForm(topic, search, repeat) {
  const onsubmit = (event) => {
    event.preventDefault();
    const { from, filter } = typed(event.target);
    if (from === param("from") && filter === search.filter) repeat();
    else navigate({ from, filter });
  };
  const partitions = topic.partitions.map(({ partition }) => [partition, `Partition ${partition}`]);
  return h(
    "form.toolbar.seek",
    { onsubmit },
    parameterSelect("partition", "Partition", [["", "All partitions"], ...partitions], search),
    positionFields(topic, search),
    parameterSelect(
      "limit",
      "Records per page",
      LIMITS.map((limit) => [limit, `${limit} records`]),
      search,
    ),
    filterField(search),
    h("button.button", { type: "submit" }, "Search"),
    tailButton(),
  );
}

// Every control also applies the text fields, so that none shows what the list does not use.
function typed(form) {
  const { filter, offset, time } = form.elements;
  const from = param("from");
  const changes = { filter: filter.value || null, from };
  // The list shows offsets with thousands separators.
  if (offset?.validity.valid) changes.from = offset.value.replace(/\D/g, "");
  else if (offset) offset.value = from;
  if (time?.validity.valid) changes.from = `@${new Date(time.value).getTime()}`;
  else if (time) time.value = localTime(from);
  return changes;
}

function localTime(from) {
  return timestamp(Number(from.slice(1)))
    .replace(" ", "T")
    .split(".")[0];
}

function parameterSelect(name, label, options, search) {
  const onchange = ({ target }) =>
    navigate({ ...typed(target.form), [name]: target.value || null });
  return select(
    { name, "aria-label": label, value: String(search[name] ?? ""), onchange },
    options,
  );
}

function positionOf(from) {
  if (from.startsWith("@")) return "time";
  if (/^\d+$/.test(from)) return "offset";
  return from === "start" ? "start" : "latest";
}

function positionFields(topic, { from, partition }) {
  const position = positionOf(from);
  const onchange = ({ target }) => {
    const initial = {
      start: "start",
      offset: topic.partitions[partition]?.log_start ?? 0,
      time: `@${(Math.floor(Date.now() / 1000) - DEFAULT_SEEK_BACK_S) * 1000}`,
    };
    navigate({ ...typed(target.form), from: initial[target.value], tail: null });
  };
  return [
    select(
      { name: "position", "aria-label": "Start position", value: position, onchange },
      POSITIONS,
    ),
    position === "offset" &&
      h("input.offset", {
        name: "offset",
        "aria-label": "Offset",
        inputmode: "numeric",
        pattern: " *\\d[\\d, ]*",
        required: true,
        value: from,
      }),
    position === "time" &&
      h("input", {
        name: "time",
        "aria-label": "Local time",
        type: "datetime-local",
        step: 1,
        required: true,
        value: localTime(from),
      }),
  ];
}

function filterField({ filter }) {
  return h(
    "label.search",
    icon("search"),
    h("input", {
      type: "search",
      name: "filter",
      placeholder: "Filter by key, value or header",
      "aria-label": "Filter",
      ...VERBATIM,
      value: filter ?? "",
      oninput: ({ target }) => {
        if (target.value === "") navigate(typed(target.form));
      },
    }),
    h("kbd", "/"),
  );
}

function tailButton() {
  const isTailing = param("tail") === "1";
  const onclick = ({ currentTarget }) =>
    navigate({ ...typed(currentTarget.form), tail: isTailing ? null : 1, from: null });
  return h(
    "button.button",
    { id: "tail", type: "button", "aria-pressed": isTailing, onclick },
    icon(isTailing ? "pause" : "play"),
    "Live tail",
  );
}
