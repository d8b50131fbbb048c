// The chart. svg.rs draws the same picture as a static image.

const canvas = $("chart");
const pen = canvas.getContext("2d");
const [LEFT, RIGHT_MARGIN, OVERVIEW, AXIS, BAND, NOTE, PLOT_MIN] = [156, 72, 24, 24, 20, 20, 40];
const PRODUCE_ROWS = [
  ["acks=all", "ack_all", "ok"],
  ["acks=1", "ack_leader", "ok"],
  ["errors", "produce_error", "degraded"],
];

// The right edge of the plots, and the colours and font of the current theme.
let right = 0;
let colours = {};
let fontFamily = "";

const xOf = (at) => LEFT + ((at - state.from) / (state.until - state.from)) * (right - LEFT);
const timeOf = (x) => state.from + ((x - LEFT) / (right - LEFT)) * (state.until - state.from);
const overviewTimeOf = (x) => run.start + ((x - LEFT) / (right - LEFT)) * (run.end - run.start);
const isVisible = (from, to = from) => from <= state.until && state.from <= to;
const edges = (span) => [clamp(xOf(span.from), LEFT, right), clamp(xOf(span.to), LEFT, right)];
const visibleSpans = (spans) => spans.filter((span) => isVisible(span.from, span.to));
const colourOf = (name) =>
  (colours[name] ??= getComputedStyle(document.documentElement).getPropertyValue(`--${name}`));

function box(colour, left, top, width, height, alpha = 1) {
  pen.globalAlpha = alpha;
  pen.fillStyle = colourOf(colour);
  pen.beginPath();
  pen.roundRect(left, top, Math.max(width, 1), height, width > 6 ? 3 : 0);
  pen.fill();
  pen.globalAlpha = 1;
}

function setFont(isBold) {
  pen.font = `${isBold ? 600 : 400} 12px ${fontFamily}`;
}

function textWidth(text, isBold) {
  setFont(isBold);
  return pen.measureText(text).width;
}

function label(text, x, middle, colour = "text", { align = "left", isBold = false } = {}) {
  setFont(isBold);
  pen.textAlign = align;
  pen.fillStyle = colour === "white" ? colour : colourOf(colour);
  pen.fillText(text, x, middle + 4);
}

function stroke(path, colour, width = 1, dash = []) {
  pen.strokeStyle = colourOf(colour);
  pen.lineWidth = width;
  pen.setLineDash(dash);
  pen.stroke(path);
}

// Draws a vertical line at each of `xs`, once for each pixel.
function verticals(xs, top, height, colour, width = 1, dash = []) {
  const path = new Path2D();
  for (const x of new Set(xs.map((x) => Math.floor(x) + (width % 2) / 2))) {
    path.moveTo(x, top);
    path.lineTo(x, top + height);
  }
  stroke(path, colour, width, dash);
}

function hatch(left, top, width, height) {
  const path = new Path2D();
  for (let x = left - height; x < left + width; x += 7) {
    path.moveTo(x, top + height);
    path.lineTo(x + height, top);
  }
  clipped(left, top, width, height, () => {
    pen.globalAlpha = 0.4;
    stroke(path, "normal");
  });
}

function clipped(left, top, width, height, draw) {
  pen.save();
  pen.beginPath();
  pen.rect(left, top, width, height);
  pen.clip();
  draw();
  pen.restore();
}

// A label on a filled box that is centred on `x`.
function flag(text, x, top, colour) {
  const width = textWidth(text, true) + 12;
  const left = clamp(x - width / 2, 4, right + RIGHT_MARGIN - width - 4);
  box(colour, left, top, width, 18);
  label(text, left + 6, top + 9, "bg", { isBold: true });
}

// The whole run with its main events, and the part of it that is in view.
function drawOverview() {
  const x = (at) => LEFT + ((at - run.start) / (run.end - run.start)) * (right - LEFT);
  label("Whole run", 16, 14, "muted");
  box("normal", LEFT, 8, right - LEFT, 12, 0.1);
  box("normal", x(state.from), 6, Math.max(x(state.until) - x(state.from), 3), 16, 0.22);
  for (const kind of ["fault", "election", "truncation", "violation"]) {
    const xs = (state.byKind[kind] ?? []).map((event) => x(event.at));
    verticals(xs, 9, 10, eventColour({ kind }), 2);
  }
}

// Draws the time axis and returns the positions of its ticks.
function drawAxis() {
  const least = ((state.until - state.from) * 80) / (right - LEFT);
  const power = 10 ** Math.max(0, Math.floor(Math.log10(least)));
  const step = [1, 2, 5, 10].map((factor) => factor * power).find((step) => step >= least);
  const digits = Math.max(0, 6 - Math.floor(Math.log10(step)));
  const xs = [];
  for (let at = Math.ceil(state.from / step) * step; at <= state.until; at += step) {
    xs.push(xOf(at));
    // The cursor has a label of its own.
    if (Math.abs(xOf(at) - xOf(state.hover ?? state.cursor)) < 56) continue;
    label(`${seconds(at, digits)} s`, xOf(at), OVERVIEW + AXIS / 2, "muted", { align: "center" });
  }
  return xs;
}

// Draws adjacent spans in one row, each with the longest label that fits.
function drawBand(spans, top, height = BAND) {
  for (const span of visibleSpans(spans)) {
    const [left, end] = edges(span);
    const isBold = span.style === "leader";
    box(spanColour(span), left, top, end - left - 1, height, isBold || end - left < 3 ? 1 : 0.2);
    const text = end - left > 12 && span.labels.find((text) => textWidth(text, isBold) + 10 < end - left);
    if (text) label(text, left + 6, top + height / 2, isBold ? "white" : "text", { isBold });
  }
}

function drawProduceRow([name, kind, colour], top) {
  const events = state.byKind[kind].filter((event) => isVisible(event.at));
  const xs = (isLost) => events.filter((event) => !!event.is_lost === isLost).map((event) => xOf(event.at));
  label(name, 16, top + 8, "muted");
  verticals(xs(false), top + 4, 9, colour);
  verticals(xs(true), top + 1, 14, "critical", 2);
}

// The offsets of `replica` in view, as runs of [left, right, offsets] without an outage. Of the
// values within one pixel, the last is kept.
function visibleRuns(replica) {
  const series = replica.offsets;
  const runs = [[]];
  const x = (at) => Math.round(clamp(xOf(at), LEFT, right));
  for (let at = Math.max(changeAt(series, state.from), 0); series[at]?.[0] <= state.until; at++) {
    const [left, end, offsets] = [x(series[at][0]), x(series[at + 1]?.[0] ?? run.end), series[at][1]];
    if (!offsets) runs.push([]);
    else if (left < end) runs.at(-1).push([left, end, offsets]);
  }
  return runs.filter((steps) => steps.length > 0);
}

// The lowest high watermark and the highest log end offset.
function offsetRange(runs) {
  let [low, high] = [Infinity, 0];
  for (const [, , offsets] of runs.flat()) {
    low = Math.min(low, offsets[WATERMARK], offsets[END]);
    high = Math.max(high, offsets[WATERMARK], offsets[END]);
  }
  return low === Infinity ? [0, 1] : [low, Math.max(high, low + 1)];
}

function drawPlot(runs, [low, high], top, height) {
  const y = (offset) => top + height - 7 - ((offset - low) / (high - low)) * (height - 14);
  // A line above the mark has passed the record.
  const named = namedOffsets().filter((offset) => low <= offset && offset < high);
  const taken = [];
  for (const [offset, level, isNamed] of [...named.map((at) => [at, y(at + 0.5), true]), [low, y(low)], [high, y(high)]]) {
    if (isNamed) line({ x: LEFT, y: level }, { x: right, y: level }, "record", 1, [5, 3]);
    if (taken.some((other) => Math.abs(other - level) < 12)) continue;
    label(isNamed ? `offset ${offset}` : offset, right + 4, level, isNamed ? "record" : "muted");
    taken.push(level);
  }
  const pathOf = (points) => {
    const path = new Path2D();
    for (const [x, y] of points) path.lineTo(x, y);
    return path;
  };
  clipped(LEFT, top, right - LEFT, height, () => {
    for (const steps of runs) {
      const points = (which) => steps.flatMap(([left, end, at]) => [[left, y(at[which])], [end, y(at[which])]]);
      const [end, watermark] = [points(END), points(WATERMARK)];
      pen.globalAlpha = 0.45;
      pen.fillStyle = colourOf("uncommitted");
      pen.fill(pathOf([...end, ...watermark.toReversed()]));
      pen.globalAlpha = 1;
      if (steps.some(([, , at]) => at[START] > low)) stroke(pathOf(points(START)), "normal", 1, [3, 3]);
      stroke(pathOf(points(LAST_STABLE)), "epoch3", 1, [1, 2]);
      stroke(pathOf(end), "degraded");
      stroke(pathOf(watermark), "text", 1.75);
    }
  });
}

function drawShade(span, top, height) {
  const [left, end] = edges(span);
  if (span.style === "stopped") return hatch(left, top, end - left, height);
  if (span.from < span.to) box(spanColour(span), left, top, end - left, height, 0.09);
  const xs = [span.from, span.to].filter((at) => isVisible(at)).map(xOf);
  verticals(xs, top, height, spanColour(span), 1, [3, 3]);
}

// Labels `spans` in the first row that has room. A label that fits nowhere appears after zooming.
function drawNotes(spans, top, height) {
  const rows = Array.from({ length: Math.min(Math.floor((height - 3) / NOTE), 3) }, () => []);
  for (const span of spans) {
    const width = textWidth(span.labels[0]) + 12;
    const left = Math.round(Math.min(edges(span)[0] + 3, right - width));
    const row = rows.findIndex((taken) => taken.every(([from, to]) => to < left || left + width < from));
    if (row < 0) continue;
    rows[row].push([left, left + width + 2]);
    const y = top + 4 + row * NOTE;
    box(spanColour(span), left, y, width, 18);
    box("bg", left + 1, y + 1, width - 2, 16);
    label(span.labels[0], left + 6, y + 9, spanColour(span));
  }
}

function drawLane({ machine, replica, runs }, range, grid, top, height) {
  label(`Broker ${machine.broker}`, 16, top + BAND / 2, "text", { isBold: true });
  if (!replica) label("no replica", 84, top + BAND / 2, "muted");
  drawBand([...machine.outages, ...(replica?.roles ?? [])], top);
  if (replica) top += BAND + 1;
  else height = BAND + 4;
  if (replica) box("panel", LEFT, top, right - LEFT, height);
  verticals(grid, top, height, "border", 0.5);
  const notes = visibleSpans([...(replica?.truncations ?? []), ...machine.faults]);
  for (const span of [...visibleSpans(machine.outages), ...notes]) drawShade(span, top, height);
  if (replica) drawPlot(runs, range, top, height);
  drawNotes(notes, top, height);
}

// Draws what crosses all lanes: the violation and the cursors.
function drawOverlays(violationTop, bottom) {
  const top = OVERVIEW + AXIS - 4;
  if (isVisible(state.cursor)) verticals([xOf(state.cursor)], top, bottom - top, "text");
  if (run.violation && isVisible(run.violation.at)) {
    verticals([xOf(run.violation.at)], top, bottom - top + 4, "critical", 2);
    flag(VIOLATION, xOf(run.violation.at), violationTop + 3, "critical");
  } else if (run.violation?.at > state.until) {
    flag(`${VIOLATION} at ${seconds(run.violation.at)} s →`, right, violationTop + 3, "critical");
  }
  if (state.hover !== null) verticals([xOf(state.hover)], top, bottom - top, "muted", 1, [2, 2]);
  const at = state.hover ?? state.cursor;
  if (isVisible(at)) flag(`${seconds(at)} s`, xOf(at), OVERVIEW + 3, state.hover === null ? "text" : "muted");
}

function resizeCanvas(width, height) {
  const scale = devicePixelRatio;
  Object.assign(canvas, { width: width * scale, height: height * scale });
  Object.assign(canvas.style, { width: `${width}px`, height: `${height}px` });
  pen.scale(scale, scale);
  right = Math.max(width - RIGHT_MARGIN, LEFT + 50);
  colours = {};
  fontFamily = getComputedStyle(canvas).fontFamily;
}

function drawChart() {
  const { leader, split_brain, isr, alter_isr } = partition();
  const strips = Object.entries({ Controller: run.controller, Leader: leader, "Split brain": split_brain, ISR: isr, AlterIsr: alter_isr })
    .filter(([, spans]) => spans.length > 0);
  const produceRows = PRODUCE_ROWS.filter(([, kind]) => state.byKind[kind]);
  const lanes = run.machines.map((machine) => ({ machine, name: `Broker ${machine.broker}`, replica: replicaOn(machine.broker) }));
  const plotCount = lanes.filter((lane) => lane.replica).length;
  const [above, below] = splitLanes();
  const sum = (items, height) => items.reduce((total, item) => total + height(item), 0);
  const footer = run.violation ? 24 : 6;
  const fixed = OVERVIEW + AXIS + sum(strips, ([name]) => BAND + 3 + stepsHeight(name)) + produceRows.length * 16 +
    sum(above, laneHeight) + sum(lanes, ({ name }) => BAND + 7 + stepsHeight(name)) + footer;
  // The first lanes below the brokers get room, and the rest is reached by scrolling.
  const room = $("plot").clientHeight - fixed - sum(below.slice(0, run.violation ? 1 : 8), laneHeight);
  const plot = Math.max(Math.floor(room / Math.max(plotCount, 1)), PLOT_MIN);
  resizeCanvas($("plot").clientWidth, fixed + plotCount * plot + sum(below, laneHeight));

  [points, stepBoxes] = [[], []];
  drawOverview();
  const grid = drawAxis();
  let top = OVERVIEW + AXIS;
  for (const [name, spans] of strips) {
    label(name, 16, top + BAND / 2, "text", { isBold: true });
    drawBand(spans, top);
    top += BAND + 3 + placeSteps(name, top + BAND);
  }
  for (const row of produceRows) {
    drawProduceRow(row, top);
    top += 16;
  }
  for (const lane of above) top += drawActor(lane, top + 2);
  for (const lane of lanes) lane.runs = lane.replica ? visibleRuns(lane.replica) : [];
  const range = offsetRange(lanes.flatMap((lane) => lane.runs));
  for (const lane of lanes) {
    drawLane(lane, range, grid, top + 6, plot);
    top += BAND + 7 + (lane.replica ? plot : 0);
    top += placeSteps(lane.name, top);
  }
  const violationTop = top;
  top += footer;
  for (const lane of below) top += drawActor(lane, top);
  drawOverlays(violationTop, below.length > 0 ? top : violationTop);
  drawSteps();
}

