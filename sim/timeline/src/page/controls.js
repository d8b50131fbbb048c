// Mouse, keyboard and buttons. Each changes `state` and asks for a new frame.

// The narrowest view, in microseconds.
const VIEW_MIN = 200;
const jumpButtons = [];
let isFrameDue = false;
let addressTimer = 0;

function render() {
  isFrameDue = false;
  showState();
  drawChart();
  showEvents();
  for (const { button, kind, direction } of jumpButtons) button.disabled = !target(kind, direction);
}

function update() {
  if (!isFrameDue) requestAnimationFrame(render);
  isFrameDue = true;
  clearTimeout(addressTimer);
  addressTimer = setTimeout(saveAddress, 300);
}

// The address holds the partition, the view and the cursor, so that a link leads to one moment.
function saveAddress() {
  const { from, until, cursor } = state;
  const times = Object.entries({ from, until, cursor }).map(([name, at]) => [name, seconds(at, 6)]);
  history.replaceState(null, "", `#${new URLSearchParams([["partition", partition().name], ...times])}`);
}

function loadAddress() {
  const given = new URLSearchParams(location.hash.slice(1));
  const time = (name) => {
    const at = Math.round(parseFloat(given.get(name)) * 1e6);
    return Number.isFinite(at) ? clamp(at, run.start, run.end) : null;
  };
  const named = run.partitions.findIndex(({ name }) => name === given.get("partition"));
  $("partition").selectedIndex = state.partition = named < 0 ? run.selected : named;
  selectEvents();
  setView(time("from") ?? run.view[0], time("until") ?? run.view[1]);
  const first = (kind) => state.byKind[kind]?.find((event) => isVisible(event.at));
  const lastStep = run.events.findLast((event) => event.step && isVisible(event.at));
  const event = time("cursor") === null ? first("violation") ?? lastStep ?? first("fault") : null;
  moveCursor(event?.at ?? time("cursor") ?? state.until, event);
}

function setView(from, until) {
  const length = Math.min(Math.max(until - from, VIEW_MIN), run.end - run.start);
  state.from = clamp(from, run.start, run.end - length);
  state.until = state.from + length;
  update();
}

// Zooms by `factor` and keeps the time `around` in its place.
function zoom(factor, around = isVisible(state.cursor) ? state.cursor : (state.from + state.until) / 2) {
  factor = Math.max(factor, VIEW_MIN / (state.until - state.from));
  setView(around - (around - state.from) * factor, around + (state.until - around) * factor);
}

function pan(share) {
  const by = (state.until - state.from) * share;
  setView(state.from + by, state.until + by);
}

function centre(at) {
  const half = (state.until - state.from) / 2;
  setView(at - half, at + half);
}

function moveCursor(at, event = null) {
  Object.assign(state, { cursor: clamp(Math.round(at), run.start, run.end), event, hover: null });
  if (!isVisible(state.cursor)) centre(state.cursor);
  revealCursor();
  update();
}

const target = (kind, direction) => neighbour(kind === "event" ? state.listed : state.byKind[kind] ?? [], direction);
const goTo = (event) => event && moveCursor(event.at, event);
const jump = (kind, direction) => goTo(target(kind, direction));
const fit = () => setView(run.start, run.end);
const goToViolation = () => goTo(state.byKind.violation?.[0]);

function bindButtons() {
  for (const group of document.querySelectorAll("[data-jump]")) {
    const [kind, keys] = [group.dataset.jump, group.dataset.keys.split(" ")];
    const [previous, next] = [["Previous", "‹", -1], ["Next", "›", 1]].map(([name, arrow, direction], nth) => {
      const button = element("button", "", arrow);
      button.id = `${name.toLowerCase()}-${kind}`;
      button.title = button.ariaLabel = `${name} ${kind} (${keys[nth]})`;
      button.onclick = () => jump(kind, direction);
      jumpButtons.push({ button, kind, direction });
      return button;
    });
    group.prepend(previous);
    group.append(next);
  }
  for (const name of Object.keys(FILTERS)) {
    const button = element("button", "", name);
    button.ariaPressed = state.filters.has(name);
    button.onclick = () => {
      if (!state.filters.delete(name)) state.filters.add(name);
      button.ariaPressed = state.filters.has(name);
      selectEvents();
      moveCursor(state.cursor, state.event);
    };
    $("filters").append(button);
  }
  $("partition").onchange = () => {
    state.partition = $("partition").selectedIndex;
    selectEvents();
    moveCursor(state.cursor);
  };
  for (const [id, showsSteps] of [["show-steps", true], ["show-events", false]]) {
    $(id).onclick = () => {
      state.showsSteps = showsSteps;
      if (showsSteps) setView(...run.view);
      selectEvents();
      render();
      revealCursor();
    };
  }
  $("to-violation").onclick = goToViolation;
  $("zoom-in").onclick = () => zoom(1 / 2);
  $("zoom-out").onclick = () => zoom(2);
  $("fit").onclick = fit;
  $("copy").onclick = () => {
    getSelection().selectAllChildren($("command"));
    navigator.clipboard?.writeText(run.command);
  };
  // Not `click`: the rows are replaced in every frame, possibly while the button is down.
  $("rows").onpointerdown = (press) => goTo(run.events[press.target.closest(".row")?.dataset.index]);
  $("events").onscroll = update;
}

function bindKeys() {
  addEventListener("keydown", (key) => {
    const isForSelect = key.target === $("partition") && key.key.startsWith("Arrow");
    if (key.ctrlKey || key.metaKey || key.altKey || isForSelect) return;
    const direction = key.shiftKey ? -1 : 1;
    const action = {
      arrowleft: () => (key.shiftKey ? pan(-0.2) : jump("event", -1)),
      arrowright: () => (key.shiftKey ? pan(0.2) : jump("event", 1)),
      arrowup: () => jump("event", -1),
      arrowdown: () => jump("event", 1),
      f: () => jump("fault", direction),
      e: () => jump("election", direction),
      t: () => jump("truncation", direction),
      v: goToViolation,
      "+": () => zoom(1 / 2),
      "=": () => zoom(1 / 2),
      "-": () => zoom(2),
      0: fit,
      "?": () => $("help").togglePopover(),
    }[key.key.toLowerCase()];
    if (!action) return;
    key.preventDefault();
    action();
  });
}

function bindPointer() {
  let drag = null;
  const timeUnder = (pointer) => Math.round(timeOf(clamp(pointer.offsetX, LEFT, right)));
  canvas.onpointerdown = (pointer) => {
    canvas.setPointerCapture(pointer.pointerId);
    drag = { x: pointer.offsetX, isOverview: pointer.offsetY < OVERVIEW, hasMoved: false };
    if (drag.isOverview) centre(overviewTimeOf(pointer.offsetX));
  };
  canvas.onpointermove = (pointer) => {
    if (!drag) {
      state.hover = pointer.offsetY < OVERVIEW ? null : timeUnder(pointer);
      update();
    } else if (drag.isOverview) {
      centre(overviewTimeOf(pointer.offsetX));
    } else if (drag.hasMoved || Math.abs(pointer.offsetX - drag.x) > 3) {
      canvas.classList.add("dragging");
      pan((drag.x - pointer.offsetX) / (right - LEFT));
      Object.assign(drag, { x: pointer.offsetX, hasMoved: true });
    }
  };
  canvas.onpointerup = (pointer) => {
    if (drag && !drag.isOverview && !drag.hasMoved) moveCursor(stepUnder(pointer)?.at ?? timeUnder(pointer), stepUnder(pointer));
  };
  canvas.onlostpointercapture = () => {
    drag = null;
    canvas.classList.remove("dragging");
  };
  canvas.onpointerleave = () => {
    state.hover = null;
    update();
  };
  canvas.addEventListener("wheel", (wheel) => {
    // Over the names at the left, the wheel scrolls a chart that is taller than its window.
    if (wheel.offsetX < LEFT) return;
    wheel.preventDefault();
    if (Math.abs(wheel.deltaX) > Math.abs(wheel.deltaY)) pan(wheel.deltaX / (right - LEFT));
    else zoom(Math.exp(wheel.deltaY * (wheel.ctrlKey ? 0.01 : 0.002)), timeUnder(wheel));
  }, { passive: false });
}

showHeading();
bindButtons();
bindKeys();
bindPointer();
loadAddress();
render();
addEventListener("hashchange", loadAddress);
new ResizeObserver(update).observe($("plot"));
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", update);
