// A line chart of rates over time. Lines are SVG that stretches; labels are HTML that does not.

import { h, redraw } from "../dom.js";
import { byteRate, clock, rate } from "../format.js";
import { UNREPORTED, figureText } from "./figure.js";

export const [WIDTH, HEIGHT] = [1000, 100];
export const GRID_STEPS = 4;
const TIME_STEPS = 4;
// How far from a sample the pointer may be, as a fraction of the width.
const HOVER_DISTANCE_MAX = 0.05;

// The position of the pointer, as a fraction of the width. All charts on a page show it.
let hover = null;

/**
 * Draws the `spanMs` before `endMs`.
 *
 * A sample has `time_ms` and `isPartial`; partial samples are shaded. A series is
 * `{label, class, value(sample)}`, and its line has a gap where the value is null.
 */
export function chart({ label, samples: all, series, endMs, spanMs, isBytes, placeholder }) {
  const position = (sample) => 1 - (endMs - sample.time_ms) / spanMs;
  // One sample before the interval lets the line reach the left edge.
  const samples = all.slice(Math.max(0, all.findIndex((sample) => position(sample) >= 0) - 1));
  const values = series.flatMap(({ value }) => samples.map(value)).filter((value) => value != null);
  const step = gridStep(Math.max(0, ...values), isBytes);
  const format = isBytes ? byteRate : (value) => `${rate(value)}/s`;
  const x = (sample) => (position(sample) * WIDTH).toFixed(1);
  const y = (value) => (HEIGHT * (1 - value / (step * GRID_STEPS))).toFixed(2);

  const partial = (sample, index) =>
    sample.isPartial && index
      ? `M${x(samples[index - 1])} 0H${x(sample)}V${HEIGHT}H${x(samples[index - 1])}z`
      : "";
  return frame({
    label,
    yLabel: (index) => (index ? format(index * step) : "0"),
    xLabel: (fraction) => clock(endMs - spanMs * (1 - fraction)),
    paths: [
      h("path.partial", { d: samples.map(partial).join("") }),
      series.map((one) => lines(one, samples, x, y)),
    ],
    overlay: [
      values.length === 0 && h("p.placeholder", placeholder),
      tooltip(samples, series, position, format),
    ],
  });
}

/** The axes and the grid around `paths`. Grid line 0 is the lowest; `xLabel` gets 0 to 1. */
export function frame({ label, yLabel, xLabel, paths, overlay }) {
  const grid = steps(GRID_STEPS).map((index) => `M0 ${(HEIGHT * index) / GRID_STEPS}H${WIDTH}`);
  return h(
    "div.chart",
    { role: "img", "aria-label": label },
    h(
      "div.y-axis",
      steps(GRID_STEPS).map((index) => h("span", yLabel(GRID_STEPS - index))),
    ),
    h(
      "div.plot",
      { onpointermove: movePointer, onpointerleave: movePointer },
      h(
        "svg",
        { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none" },
        h("path.grid", { d: grid.join("") }),
        paths,
      ),
      overlay,
    ),
    h(
      "div.x-axis",
      steps(TIME_STEPS).map((index) => h("span", xLabel(index / TIME_STEPS))),
    ),
  );
}

function steps(last) {
  return Array.from({ length: last + 1 }, (_, index) => index);
}

// The smallest round distance between grid lines at which `largest` fits.
function gridStep(largest, isBytes) {
  const least = Math.max((largest * 1.05) / GRID_STEPS, isBytes ? 256 : 1);
  const unit = isBytes ? 1024 ** Math.floor(Math.log2(least) / 10) : 1;
  if (isBytes && least / unit > 250)
    return unit * [256, 512, 1024].find((size) => size >= least / unit);
  return unit * roundUp(least / unit);
}

/** The smallest round number from `least`, which is positive. */
export function roundUp(least) {
  const magnitude = 10 ** Math.floor(Math.log10(least));
  return (
    magnitude * [1, 1.5, 2, 2.5, 3, 4, 5, 7.5, 10].find((factor) => factor * magnitude >= least)
  );
}

function lines(series, samples, x, y) {
  const runs = [[]];
  for (const sample of samples) {
    const value = series.value(sample);
    if (value == null) runs.push([]);
    else runs.at(-1).push([x(sample), y(value)]);
  }
  const drawn = runs.filter((run) => run.length);
  // With round caps, "h0" makes a run of one sample a dot.
  const line = (run) => `M${run.join("L")}h0`;
  const area = (run) => `${line(run)}V${HEIGHT}H${run[0][0]}z`;
  return [
    h("path.area", { class: series.class, d: drawn.map(area).join("") }),
    h("path.line", { class: series.class, d: drawn.map(line).join("") }),
  ];
}

function movePointer(event) {
  const { left, width } = event.currentTarget.getBoundingClientRect();
  hover = event.type === "pointerleave" ? null : (event.clientX - left) / width;
  redraw();
}

/** The sample that the pointer is at, if any. `position(sample)` is a fraction of the width. */
export function pointedAt(samples, position) {
  if (hover === null) return null;
  const distance = (sample) => Math.abs(position(sample) - hover);
  const near = samples.filter(
    (sample) => position(sample) >= 0 && distance(sample) < HOVER_DISTANCE_MAX,
  );
  return near.sort((a, b) => distance(a) - distance(b))[0];
}

function tooltip(samples, series, position, format) {
  const sample = pointedAt(samples, position);
  return (
    sample &&
    h(
      "div.crosshair",
      { style: { left: `${position(sample) * 100}%` } },
      h(
        "div.tooltip",
        { class: position(sample) > 0.5 && "flipped" },
        h("div.muted", clock(sample.time_ms)),
        series.map((one) =>
          h(
            "div",
            h("i.swatch", { class: one.class }),
            one.label,
            h("b", figureText(one.value(sample), format, sample.isPartial && UNREPORTED)),
          ),
        ),
        sample.isPartial && h("div.muted", "Not all brokers reported"),
      ),
    )
  );
}
