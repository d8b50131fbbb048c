// The run (see model.rs) and the state of the page. All times are in microseconds.

const $ = (id) => document.getElementById(id);
const run = JSON.parse($("data").textContent);
run.events.forEach((event, index) => (event.index = index));

// The positions in an array of offsets.
const [START, LAST_STABLE, WATERMARK, SYNCED, END] = [0, 1, 2, 3, 4];
const EPOCH_COLOURS = 5;
const VIOLATION = run.is_test ? "failure" : "violation";

// The filters of the event list, with their kinds of event. The violation is always listed.
const FILTERS = {
  Faults: ["fault", "process", "registration"],
  Leadership: ["election", "role"],
  ISR: ["isr", "alter_isr"],
  Truncations: ["truncation"],
  Warnings: ["log"],
  Groups: ["group", "share_group"],
  Transactions: ["transaction"],
  Sessions: ["session"],
  Storage: ["journal", "tier", "backup"],
  Writes: ["write", "append", "replication", "ack_all", "ack_leader", "produce_error"],
  Reads: ["read", "routine"],
  Trace: ["trace"],
};

const state = {
  partition: run.selected,
  from: run.view[0],
  until: run.view[1],
  cursor: run.view[0],
  // The time under the mouse pointer. The table shows it instead of the cursor.
  hover: null,
  // The event at the cursor, if the cursor was moved to one.
  event: null,
  filters: new Set(["Faults", "Leadership", "ISR", "Truncations", "Warnings"]),
  // Whether the list has the steps of the violation instead of the events that pass the filters.
  showsSteps: run.events.some((event) => event.step),
  // The events of the partition: all, by kind, and those that pass the filters.
  events: [],
  byKind: {},
  listed: [],
};

const partition = () => run.partitions[state.partition];
const isOfPartition = (event) => (event.partition ?? partition().name) === partition().name;
const replicaOn = (broker) => partition().replicas.find((replica) => replica.broker === broker);
const clamp = (value, low, high) => Math.min(Math.max(value, low), high);
const seconds = (at, digits = 3) => (Math.floor(at / 10 ** (6 - digits)) / 10 ** digits).toFixed(digits);

function selectEvents() {
  const kinds = new Set(["violation", ...[...state.filters].flatMap((name) => FILTERS[name])]);
  state.events = run.events.filter(isOfPartition);
  state.listed = state.showsSteps
    ? run.events.filter((event) => event.step || event.kind === "violation")
    : state.events.filter((event) => kinds.has(event.kind));
  state.byKind = {};
  for (const event of state.events) (state.byKind[event.kind] ??= []).push(event);
}

// The number of leading items for which `isBefore` holds.
function partitionPoint(items, isBefore) {
  let [low, high] = [0, items.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (isBefore(items[middle])) low = middle + 1;
    else high = middle;
  }
  return low;
}

// The index of the change of `series` that holds at the time `at`, or -1.
const changeAt = (series, at) => partitionPoint(series, ([time]) => time <= at) - 1;
const covers = (span, at) => span.from <= at && (at < span.to || (at >= run.end && span.to >= run.end));
const spanAt = (spans, at) => spans.findLast((span) => covers(span, at));

// The nearest of `events` after the cursor (direction 1) or before it (-1).
function neighbour(events, direction) {
  const position = (event) => (state.event ? event.index - state.event.index : event.at - state.cursor);
  if (direction < 0) return events[partitionPoint(events, (event) => position(event) < 0) - 1];
  return events[partitionPoint(events, (event) => position(event) < (state.event ? 1 : 0))];
}

// The name of a colour in palette.css.
const epochColour = (epoch) => `epoch${epoch % EPOCH_COLOURS}`;
function spanColour(span) {
  if (span.style === "leader" || span.style === "follower") return epochColour(span.epoch);
  return { stopped: "normal", active: "ok" }[span.style] ?? span.style;
}

function eventColour(event) {
  if (event.is_lost || event.kind === "violation" || event.kind === "truncation") return "critical";
  if (event.has_record) return "record";
  if (event.kind === "fault") return "network";
  if (event.kind === "election" || event.kind === "role") return "epoch0";
  if (event.kind.endsWith("isr") || event.kind === "produce_error") return "degraded";
  return event.kind.startsWith("ack") ? "ok" : "border";
}

