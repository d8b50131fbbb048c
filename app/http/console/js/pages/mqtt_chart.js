// The chart of the numeric fields of an MQTT name or filter, and the download of its messages.

import { getFile } from "../api.js";
import { h, redraw } from "../dom.js";
import { UNKNOWN, count, duration, plural, timestamp } from "../format.js";
import { spelled } from "../names.js";
import { choice, linkHere, navigate, param } from "../router.js";
import { query } from "../store.js";
import { GRID_STEPS, HEIGHT, WIDTH, frame, pointedAt, roundUp } from "../ui/chart.js";
import { saveFile } from "../ui/record.js";
import { apiMessage, notice, pending, select } from "../ui/widgets.js";

/**
 * @typedef {{time_ms: number, count: number, min: number, mean: number, max: number}} Point
 * @typedef {{name: string, field: string, points: Point[]}} Series
 * @typedef {{since_ms: number, until_ms: number, step_ms: number, messages: number, series: Series[],
 *   messages_without_numbers: number, is_partial: boolean, undecoded: ?string}} Chart
 * @typedef {{target: HTMLInputElement}} Change
 */

const RANGES = [
  ["1m", "Last minute"],
  ["5m", "Last 5 minutes"],
  ["15m", "Last 15 minutes"],
  ["1h", "Last hour"],
  ["24h", "Last 24 hours"],
  ["7d", "Last 7 days"],
  ["custom", "From … to …"],
];
const PARTIAL =
  "Some series are missing: a chart has at most 100, with names of up to 1 KiB. Narrow the filter, or download the messages.";
/** @type {Record<string, number>} A longer range is too much work for the broker to repeat unasked. */
const REFRESH_MS = { "1m": 5000, "5m": 10_000, "15m": 30_000, "1h": 30_000 };
const SERIES_SHOWN = 8;

/** @type {Map<string, boolean>} The series that the user has switched on or off. */
const switched = new Map();
/** @type {{abort?: AbortController, error?: string}} */
let download = {};

/** @type {(ms: number) => string} */
const iso = (ms) => new Date(ms).toISOString();
/** @type {(ms: number) => string} */
const seconds = (ms) => timestamp(ms).split(".")[0];
/** @type {(value: number) => string} An exponent shows that digits are missing. */
const number = (value) =>
  Number(value.toPrecision(15))[Math.abs(value) < 1e15 ? "toString" : "toExponential"]();

/** @param {string} filter */
export function chartSection(filter) {
  const [from, to] = ["since", "until"].map((name) => Date.parse(param(name) ?? ""));
  const range = from > 0 && to > 0 ? "custom" : presetRange(filter);
  const bounds = range === "custom" ? { since: iso(from), until: iso(to) } : { since: range };
  const result = from >= to ? null : chartQuery(filter, bounds);
  /** @type {?Chart} */
  const chart = result?.data ?? null;
  const charted = chart ? { since: iso(chart.since_ms), until: iso(chart.until_ms) } : bounds;
  /** @param {Change} event */
  const onchange = ({ target: { value } }) => {
    const until = Math.ceil((chart?.until_ms ?? Date.now()) / 60_000) * 60_000;
    const since = Math.floor((chart?.since_ms ?? until - 3_600_000) / 60_000) * 60_000;
    if (value === "custom") navigate({ range: null, since: iso(since), until: iso(until) });
    else navigate({ range: value, since: null, until: null });
  };
  return h(
    "section.part.numbers",
    h(
      "div.line",
      h("h3", "Chart"),
      select({ name: "range", "aria-label": "Range", value: range, onchange }, RANGES),
    ),
    range === "custom" &&
      h("div.line", timeField("since", "From", from), timeField("until", "To", to)),
    !result && notice("warn", "The end of the range must be after its start."),
    result && (chart ? findings(chart, filter) : pending(result)),
    chart &&
      result?.error &&
      notice("bad", "The chart is outdated. ", apiMessage(result.error.message)),
    result && result.error?.status !== 403 && downloadButtons({ filter, ...charted }),
    download.error && notice("bad", apiMessage(download.error)),
  );
}

/** @type {(filter: string, bounds: {since: string, until?: string}) => {data: ?Chart, error: any}} */
function chartQuery(filter, bounds) {
  const intervalMs = REFRESH_MS[bounds.since] ?? Infinity;
  const options = { intervalMs, isSlow: true, isBackground: true };
  return query("history/chart", { filter, ...bounds }, options);
}

/**
 * The range that the user has chosen, or else the shortest with all numbers of the last hour.
 * @param {string} filter
 */
function presetRange(filter) {
  if (param("range")) return choice("range", ["1h", "1m", "5m", "15m", "24h", "7d"]);
  const hour = chartQuery(filter, { since: "1h" }).data;
  if (!hour?.series.length) return "1h";
  const firstMs = Math.min(...hour.series.map(({ points }) => points[0].time_ms));
  const minutes = [1, 5, 15].find((span) => hour.until_ms - firstMs < span * 60_000);
  return minutes ? `${minutes}m` : "1h";
}

/** Cancels the download, and forgets its error. */
export function discardDownload() {
  download.abort?.abort();
  download = {};
  redraw();
}

/** @type {(name: string, label: string, ms: number) => object} */
function timeField(name, label, ms) {
  /** @param {Change} event */
  const onchange = ({ target }) =>
    target.validity.valid && navigate({ [name]: iso(Date.parse(target.value)) }, { replace: true });
  const limits = { required: true, min: "1970-01-03T00:00", max: "9999-01-01T00:00" };
  const value = seconds(ms).slice(0, -3).replace(" ", "T");
  const input = h("input", { name, type: "datetime-local", value, onchange, ...limits });
  return h("label.field", label, input);
}

/** @param {{filter: string, since: string, until?: string}} params */
function downloadButtons(params) {
  /** @param {string} format */
  const start = async (format) => {
    const abort = new AbortController();
    download = { abort };
    redraw();
    const outcome = await getFile("history/messages", { ...params, format }, abort.signal).then(
      (file) => void saveFile(file, `history.${format}`),
      (error) => `The download of ${params.filter} failed, so no file was saved. ${error.message}`,
    );
    if (download.abort === abort) download = { error: outcome };
    redraw();
  };
  /** @type {(id: string, label: string, onclick: () => void) => object} */
  const button = (id, label, onclick) =>
    h("button.button.small", { id, type: "button", onclick }, label);
  if (download.abort)
    return h("div.line", button("cancel", "Cancel", discardDownload), "Downloading…");
  const csv = button("csv", "Download CSV", () => start("csv"));
  const lines = button("jsonl", "Download JSON lines", () => start("jsonl"));
  return h("div.line", csv, lines);
}

/** @type {(chart: Chart, filter: string) => unknown[]} */
function findings(chart, filter) {
  const { messages, messages_without_numbers: omitted, series } = chart;
  const below =
    !filter.endsWith("#") &&
    h("a", { href: linkHere({ path: `${filter}/#` }) }, "Include the names below it");
  return [
    h(
      "p.muted",
      `${plural(messages, "message")} from ${seconds(chart.since_ms)} to ${seconds(chart.until_ms)}. `,
      messages === 0 && below,
      omitted > 0 &&
        (series.length || chart.is_partial
          ? `${count(omitted)} without a number in the chart.`
          : "No numbers were found to chart."),
    ),
    chart.is_partial && notice("warn", PARTIAL),
    chart.undecoded &&
      notice("warn", apiMessage(`At least one message is not decoded: ${chart.undecoded}`)),
    series.length > 0 && plot(chart),
  ];
}

/** @param {Chart} chart */
function plot({ since_ms, until_ms, step_ms, series: all }) {
  /** @type {(point: Point) => number} */
  const stepOf = (point) => Math.floor((point.time_ms - since_ms) / step_ms);
  /** @type {(point: Point) => number} */
  const position = (point) => (point.time_ms - since_ms) / (until_ms - since_ms);
  const series = all.map((one, index) => {
    const key = JSON.stringify([one.name, one.field]);
    const parts = all[0].name === all.at(-1)?.name ? [one.field] : [one.name, one.field];
    const label = parts.map(spelled).join(" ");
    // The golden angle keeps the hues of any number of neighbours apart.
    const style = { "--hue": 260 + 137.5 * index };
    return { ...one, key, label, style, isOn: switched.get(key) ?? index < SERIES_SHOWN };
  });
  const shown = series.filter((one) => one.isOn);
  const points = shown.flatMap((one) => one.points);
  const [low, high] = points.length ? extent(points) : [0, 0];
  // Rounding the bottom down takes up to one step of the grid.
  const least = high / (GRID_STEPS - 1) - low / (GRID_STEPS - 1);
  const grid = roundUp(least || Math.abs(high) / 10 || 1);
  const bottom = Math.floor(low / grid);
  /** @type {(point: Point, value: number) => string} */
  const at = (point, value) =>
    `${(WIDTH * position(point)).toFixed(1)} ${(HEIGHT * (1 - (value / grid - bottom) / GRID_STEPS)).toFixed(2)}`;
  const paths = shown.map(({ points: own, style }) => {
    // A device may report less often than once a step. A longer pause than its usual one is a gap.
    const pauses = own.slice(1).map((point, index) => point.time_ms - own[index].time_ms);
    const usual =
      pauses.length > 2 ? pauses.toSorted((a, b) => a - b)[(pauses.length - 1) >> 1] : 0;
    const means = own.map((point, index) => {
      const isJoined =
        index > 0 &&
        (stepOf(point) - stepOf(own[index - 1]) === 1 || pauses[index - 1] < 1.5 * usual);
      return `${isJoined ? "L" : "M"}${at(point, point.mean)}h0`;
    });
    const spreads = own.map((point) => `M${at(point, point.min)}L${at(point, point.max)}`);
    return [
      h("path.line.series.spread", { style, d: spreads.join("") }),
      h("path.line.series.mean", { style, d: means.join("") }),
    ];
  });
  const pointed = pointedAt(points, position);
  /** @param {(typeof series)[0]} one */
  const entry = ({ key, label, style, isOn, points: own }) => {
    const meant = pointed ? own.filter((point) => stepOf(point) === stepOf(pointed)) : own;
    const values = meant.length ? [...new Set(extent(meant).map(number))].join(" to ") : UNKNOWN;
    const mean = pointed && meant[0]?.min < meant[0]?.max && `, mean ${number(meant[0].mean)}`;
    const onchange = () => (switched.set(key, !isOn), redraw());
    const box = h("input", { type: "checkbox", checked: isOn, onchange });
    const texts = [h("span", label), h("span.muted", values, mean)];
    return h("li", { key }, h("label.series", { style }, box, texts));
  };
  const [first, last] = until_ms - since_ms > 20 * 3_600_000 ? [5, -3] : [11, undefined];
  const meaning = `A line is the mean and a bar the minimum to maximum of each ${duration(step_ms / 1000)}.`;
  const pointedMs = pointed && since_ms + stepOf(pointed) * step_ms;
  return [
    frame({
      label: "The numeric fields over time",
      yLabel: (/** @type {number} */ index) => number((bottom + index) * grid),
      xLabel: (/** @type {number} */ part) =>
        seconds(since_ms + part * (until_ms - since_ms)).slice(first, last),
      paths,
      overlay: pointed && h("div.crosshair", { style: { left: `${100 * position(pointed)}%` } }),
    }),
    h("p.remark", `${shown.length} of ${series.length} series. ${meaning}`),
    h("b", pointed ? `In the step from ${seconds(pointedMs)}` : "In the whole range"),
    h("ul", series.map(entry)),
  ];
}

/** @type {(points: Point[]) => number[]} */
function extent(points) {
  return [Math.min(...points.map(({ min }) => min)), Math.max(...points.map(({ max }) => max))];
}
