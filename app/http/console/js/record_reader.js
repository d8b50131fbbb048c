// Reads the records of one search of the message browser, page by page or as a live tail.

import { get } from "./api.js";
import { redraw } from "./dom.js";

// A filter may match nothing in a large topic; after this many requests the user decides.
const REQUESTS_PER_PAGE_MAX = 20;
const ROWS_MAX = 1000;
const TAIL_ROWS_MAX = 200;
const TAIL_WAIT_MS = 5000;
const TAIL_INTERVAL_MS = 500;
const RETRY_INTERVAL_MS = 2000;

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const toRow = (record) => ({ key: `${record.partition}:${record.offset}`, record });

export class RecordReader {
  /** Oldest first: `{key, record}`, or `{key, skipped}` where the tail left records out. */
  rows = [];
  scanned = 0;
  skipped = 0;
  /** The number of rows that were removed to bound the list. */
  dropped = 0;
  /** Whether the newest rows were removed to make room for older ones. */
  lacksNewest = false;
  unavailablePartitions = [];
  hasResponse = false;
  readAt = null;
  isAtEnd = false;
  isLoading = false;
  isTailing = false;
  error = null;
  #search;
  #cursor = null;
  #olderCursor = null;
  #gapCount = 0;
  #task = new AbortController();

  /** `search` has the parameters topic, partition, from, filter and limit of `/api/records`. */
  constructor(search) {
    this.#search = search;
  }

  /** Whether `readOlder` may find records. */
  get hasOlder() {
    return this.#olderCursor !== null;
  }

  /** Appends up to one page of records. */
  readPage() {
    return this.#fillPage(async (limit, signal) => {
      const response = await this.#read({ limit }, ROWS_MAX, signal);
      return response?.is_at_end ? null : response;
    });
  }

  /** Prepends up to one page of records. */
  readOlder() {
    return this.#fillPage(async (limit, signal) => {
      const params = { from: null, before: this.#olderCursor, limit };
      const response = await this.#request(params, signal);
      if (response) this.#prepend(response);
      return this.hasOlder ? response : null;
    });
  }

  /** Appends new records until `stop`. Makes no requests while the tab is hidden. */
  async tail() {
    const signal = this.#startTask({ isTailing: true });
    while (!signal.aborted) {
      const params = this.#cursor === null ? {} : { tail: true, wait_ms: TAIL_WAIT_MS };
      if (!document.hidden)
        await this.#read(params, Math.max(TAIL_ROWS_MAX, this.#search.limit), signal);
      await sleep(this.error ? RETRY_INTERVAL_MS : TAIL_INTERVAL_MS);
    }
  }

  /** Cancels the request in flight. The rows are kept, and reading can continue after them. */
  stop() {
    this.#startTask({});
  }

  #startTask(state) {
    this.#task.abort();
    this.#task = new AbortController();
    Object.assign(this, { isLoading: false, isTailing: false }, state);
    redraw();
    return this.#task.signal;
  }

  /** Repeats `read`, which returns null if there is no more to read, until a page is full. */
  async #fillPage(read) {
    const signal = this.#startTask({ isLoading: true });
    let missing = this.#search.limit;
    for (let request = 0; request < REQUESTS_PER_PAGE_MAX && missing > 0; request++) {
      const response = await read(missing, signal);
      if (signal.aborted) return;
      if (!response || (!response.scanned && !response.records.length)) break;
      missing -= response.records.length;
    }
    this.isLoading = false;
    redraw();
  }

  async #read(params, rowsMax, signal) {
    const position = this.#cursor === null ? {} : { from: null, cursor: this.#cursor };
    const response = await this.#request({ ...position, ...params }, signal);
    if (response) this.#append(response, rowsMax);
    return response;
  }

  /** The response, or null after an error or a cancellation. */
  async #request(params, signal) {
    let response = null;
    try {
      response = await get("records", { ...this.#search, ...params }, signal);
    } catch (error) {
      if (!signal.aborted) this.error = error;
    }
    redraw();
    if (!response || signal.aborted) return null;
    this.scanned += response.scanned;
    this.unavailablePartitions = response.unavailable_partitions;
    this.error = null;
    return response;
  }

  #append(response, rowsMax) {
    const isFirst = this.#cursor === null;
    // What the first request did not search is older, and is left to `readOlder`.
    const skipped = isFirst ? 0 : response.skipped;
    if (isFirst) [this.rows, this.#olderCursor, this.lacksNewest] = [[], response.older, false];
    if (skipped > 0) this.rows.push({ key: `gap ${this.#gapCount++}`, skipped });
    this.rows.push(...response.records.map(toRow));
    const dropped = this.rows.splice(0, this.rows.length - rowsMax).length;
    if (dropped > 0) this.#olderCursor = null;
    this.dropped += dropped;
    this.skipped += skipped;
    this.isAtEnd = response.is_at_end;
    this.hasResponse = true;
    this.readAt = Date.now();
    this.#cursor = response.cursor;
  }

  #prepend(response) {
    this.rows.unshift(...response.records.map(toRow));
    this.#olderCursor = response.older;
    if (this.rows.splice(ROWS_MAX).length > 0) {
      // Continuing at the cursor would leave a gap, so reading forward starts the search again.
      this.#cursor = null;
      this.lacksNewest = true;
    }
  }
}
