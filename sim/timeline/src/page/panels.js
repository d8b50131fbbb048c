// The heading, the table of replica states and the event list. Text goes in as text nodes only.

const ROW_HEIGHT = 42;
const MAJOR_KINDS = ["fault", "election", "truncation", "violation"];

function element(tag, className, ...children) {
  const node = document.createElement(tag);
  if (className) node.className = className;
  node.append(...children);
  return node;
}

function coloured(node, colour) {
  node.style.setProperty("--c", `var(--${colour})`);
  return node;
}

function showHeading() {
  document.title = `${run.title} · Highwater timeline`;
  $("title").textContent = run.title;
  $("command").textContent = run.command;
  $("verdict").textContent = run.is_test ? "Test failed" : run.violation ? "Property violated" : "All properties held";
  $("verdict").hidden = run.is_test && !run.violation;
  $("show-steps").textContent = `Steps to the ${VIOLATION}`;
  if (run.is_test) $("to-violation").textContent = "Failure";
  $("verdict").classList.toggle("violated", !!run.violation);
  $("violation").hidden = $("to-violation").hidden = !run.violation;
  $("tabs").hidden = !state.showsSteps;
  $("named").hidden = !run.violation?.records.length;
  if (run.violation) {
    const at = seconds(run.violation.at);
    $("property").textContent = run.is_test ? `The test failed at ${at} s` : `Violated at ${at} s: ${run.violation.property}`;
    $("detail").textContent = run.violation.detail;
  }
  const counts = new Map(run.partitions.map(({ name }) => [name, { election: 0, truncation: 0 }]));
  for (const { kind, partition } of run.events) {
    if (kind === "election" || kind === "truncation") (counts.get(partition) ?? {})[kind]++;
  }
  run.partitions.forEach(({ name }) => {
    const found = Object.entries(counts.get(name)).filter(([, count]) => count > 0);
    const notes = found.map(([kind, count]) => `${count} ${kind}${count > 1 ? "s" : ""}`);
    $("partition").add(new Option(notes.length ? `${name} (${notes.join(", ")})` : name));
  });
}

// The replica's log at the time `at`, or the last known one if the broker is down.
function logAt(replica, at) {
  const index = replica ? changeAt(replica.offsets, at) : -1;
  const known = index >= 0 && replica.offsets.findLast(([time, offsets]) => offsets && time <= at);
  if (!known) return null;
  const [, offsets] = known;
  const epochs = replica.epochs[changeAt(replica.epochs, at)][1].map(([epoch, first], nth, all) => ({
    epoch,
    first: Math.max(first, offsets[START]),
    end: all[nth + 1]?.[1] ?? offsets[END],
  }));
  return { offsets, epochs, isCurrent: replica.offsets[index][1] !== null };
}

// A bar of the log's records, coloured by leader epoch. Logs that have diverged differ in colour.
function logBar(log, low, high) {
  const share = (count) => `${(100 * count) / Math.max(high - low, 1)}%`;
  return element("div", "log", ...log.epochs.map(({ epoch, first, end }) => {
    const part = (end - first) / (high - low);
    const bar = coloured(element("span", "", part > 0.3 ? `epoch ${epoch}` : part > 0.06 ? epoch : ""), epochColour(epoch));
    Object.assign(bar.style, { left: share(first - low), width: share(end - first) });
    bar.title = `Epoch ${epoch}: offsets ${first} to ${end - 1}`;
    return bar;
  }));
}

function showState() {
  const at = state.hover ?? state.cursor;
  const named = (name, spans) => (spanAt(spans, at) ? [`${name}: ${spanAt(spans, at).labels[0]}`] : []);
  $("time").textContent = `${seconds(at, 6)} s`;
  $("summary").textContent = [
    ...named("Leader", partition().leader),
    ...named("ISR", partition().isr),
    ...named("Controller", run.controller),
  ].join("\u2003");

  const logs = run.machines.map((machine) => logAt(replicaOn(machine.broker), at));
  const all = (which) => logs.filter(Boolean).map((log) => log.offsets[which]);
  const [low, high] = [Math.min(...all(START)), Math.max(...all(END))];
  $("replicas").replaceChildren(...run.machines.map((machine, index) => {
    const log = logs[index];
    const role = spanAt(machine.outages, at) ?? spanAt(replicaOn(machine.broker)?.roles ?? [], at);
    const badge = role && coloured(element("span", `badge ${role.style}`, role.labels[0]), spanColour(role));
    const faults = machine.faults.filter((span) => covers(span, at) || span.from === at);
    const faultCell = element("td", "", faults.map((span) => span.labels[0]).join("; "));
    faultCell.title = faultCell.textContent;
    return element("tr", log?.isCurrent ? "" : "last-known",
      element("td", "", machine.broker),
      element("td", "", badge ?? "no replica"),
      ...[START, LAST_STABLE, WATERMARK, SYNCED, END].map((which) => element("td", "number", log?.offsets[which] ?? "")),
      element("td", "", log ? logBar(log, low, high) : ""),
      faultCell);
  }));
}

// Only the rows in view exist, so a long list costs no more than a short one. The steps are few, and are shown in full.
function showEvents() {
  const { showsSteps, listed } = state;
  $("filters").hidden = $("current").hidden = $("show-steps").ariaPressed = showsSteps;
  $("show-events").ariaPressed = !showsSteps;
  $("rows").className = showsSteps ? "steps" : "";
  $("rows").style.height = `${listed.length * ROW_HEIGHT}px`;
  const first = Math.floor($("events").scrollTop / ROW_HEIGHT);
  const visible = showsSteps ? listed : listed.slice(first, first + Math.ceil($("events").clientHeight / ROW_HEIGHT) + 1);
  $("rows").replaceChildren(...visible.map((event, nth) => {
    const row = element("div", "row",
      element("time", "", seconds(event.at)),
      event.step ? coloured(element("b", "", event.step), markColour(event)) : coloured(element("i"), eventColour(event)),
      element("span", "", isOfPartition(event) ? event.text : `${event.partition}: ${event.text}`));
    row.classList.toggle("selected", event === state.event);
    row.classList.toggle("future", event.at > state.cursor);
    row.classList.toggle("major", MAJOR_KINDS.includes(event.kind));
    row.style.top = `${(first + nth) * ROW_HEIGHT}px`;
    row.dataset.index = event.index;
    return row;
  }));
  const text = state.event?.text ?? "Click an event, or step with the arrow keys.";
  if ($("current").textContent !== text) $("current").textContent = text;
}

// Scrolls the list to the cursor, unless the cursor is in view already.
function revealCursor() {
  if (state.showsSteps) return $("rows").children[state.listed.indexOf(state.event)]?.scrollIntoView({ block: "nearest" });
  const list = $("events");
  const isBefore = (event) => (state.event ? event.index < state.event.index : event.at < state.cursor);
  const top = partitionPoint(state.listed, isBefore) * ROW_HEIGHT;
  $("rows").style.height = `${state.listed.length * ROW_HEIGHT}px`;
  if (top < list.scrollTop || top + ROW_HEIGHT > list.scrollTop + list.clientHeight) {
    list.scrollTop = top - list.clientHeight / 2;
  }
}

