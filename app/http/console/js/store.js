// Caches API responses, and refreshes those that the current page shows.
//
// A page calls `query` while it is drawn. That returns what is known so far and starts a request
// if one is due; each response causes a redraw.

import { get } from "./api.js";
import { redraw } from "./dom.js";
import { queryString } from "./router.js";

const INTERVAL_MS = 2000;
const INTERVAL_MS_MAX = 10_000;
// Rates need two responses, so the second request follows the first sooner.
const FIRST_INTERVAL_MS = 1000;
const RATE_WINDOW_MS = 10_000;
const UNUSED_LIFETIME_MS = 60_000;
const SLOW_TIMEOUT_MS = 600_000;

const entries = new Map();
let shown = new Set();

/** Whether the user has paused automatic refreshes. */
export const refresh = { isPaused: false };

/**
 * The cached response to a GET request, as `{data, earlier, error, receivedAt}`.
 *
 * `data` is null until the first response. It is kept if a later request fails, unless the broker
 * rejects it. `earlier` is a response from up to about ten seconds before, for rates.
 * With `intervalMs: Infinity` it is repeated only until it succeeds. `onData` sees every response.
 * With `isBackground`, it does not count for the age of the page.
 * A response for another `version`, such as the id of a topic that was created again, is not used.
 * With `isSlow`, it may take minutes, and is aborted once the page no longer shows it.
 */
export function query(
  path,
  params = {},
  {
    intervalMs = INTERVAL_MS,
    onData = null,
    isBackground = false,
    isSlow = false,
    version = "",
  } = {},
) {
  const key = `${path}${queryString(params)} ${version}`;
  if (!entries.has(key)) {
    entries.set(key, {
      key,
      path,
      params,
      intervalMs,
      onData,
      isBackground,
      abort: isSlow ? new AbortController() : null,
      data: null,
      error: null,
      recent: [],
      dueAt: 0,
    });
  }
  const entry = entries.get(key);
  entry.shownAt = performance.now();
  shown.add(entry);
  if (isDue(entry)) load(entry);
  return entry;
}

/** Starts a redraw: only what is queried from now on is refreshed. */
export function beginDraw() {
  shown = new Set();
}

/** The age in ms of the oldest refreshed data on the page, and the error that keeps it old. */
export function freshness() {
  const live = [...shown].filter(
    (entry) => entry.data && entry.intervalMs < Infinity && !entry.isBackground,
  );
  const oldest = Math.min(...live.map((entry) => entry.receivedAt));
  return {
    ageMs: live.length ? Date.now() - oldest : null,
    error: live.find((entry) => entry.error)?.error ?? null,
  };
}

/** Requests everything on the page again. */
export function reloadShown() {
  for (const entry of shown) {
    // A response in flight may be from before a change.
    entry.isOutdated = entry.isLoading;
    load(entry);
  }
}

/** Discards all responses, including those in flight. */
export function clearCache() {
  entries.clear();
  shown.clear();
}

function isDue(entry) {
  const isFirst = entry.dueAt === 0;
  return isFirst || (!refresh.isPaused && !document.hidden && performance.now() >= entry.dueAt);
}

async function load(entry) {
  if (entry.isLoading) return;
  entry.isLoading = true;
  const startedAt = performance.now();
  const intervalMs =
    entry.dueAt === 0 && entry.intervalMs === INTERVAL_MS ? FIRST_INTERVAL_MS : entry.intervalMs;
  const timeoutMs = entry.abort ? SLOW_TIMEOUT_MS : undefined;
  const [data, error] = await get(entry.path, entry.params, entry.abort?.signal, timeoutMs).then(
    (body) => [body, null],
    (failure) => [null, failure],
  );
  if (entries.get(entry.key) !== entry) return;
  // A broker that responds slowly is asked less often.
  const backoffMs = Math.min(3 * (performance.now() - startedAt), INTERVAL_MS_MAX);
  const isRejected = error?.status >= 400 && error.status < 500 && error.status !== 429;
  const delayMs = error && !isRejected ? INTERVAL_MS : intervalMs;
  Object.assign(entry, {
    error,
    isLoading: false,
    dueAt: startedAt + Math.max(delayMs, backoffMs),
  });
  if (data) accept(entry, data);
  else if (isRejected) Object.assign(entry, { data: null, earlier: null, recent: [] });
  if (entry.isOutdated) load(Object.assign(entry, { isOutdated: false }));
  redraw();
}

function accept(entry, data) {
  const within = (ms) => entry.recent.filter((old) => data.time_ms - old.time_ms <= ms);
  const recent = within(RATE_WINDOW_MS);
  entry.earlier = recent[0] ?? within(3 * RATE_WINDOW_MS).at(-1) ?? null;
  Object.assign(entry, { data, recent: [...recent, data], receivedAt: Date.now() });
  entry.onData?.(data);
}

setInterval(() => {
  for (const entry of entries.values()) {
    if (shown.has(entry)) {
      if (isDue(entry)) load(entry);
    } else if (entry.abort || performance.now() - entry.shownAt > UNUSED_LIFETIME_MS) {
      entry.abort?.abort();
      entries.delete(entry.key);
    }
  }
}, 250);
