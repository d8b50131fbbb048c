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

export class RecordReader {
  /** Oldest first: `{key, record}`, or `{key, skipped}` where the tail left records out. */
  rows = [];
  scanned = 0;
  skipped = 0;
  /** The number of rows that were removed to bound the list. */
  dropped = 0;
  unavailablePartitions = [];
  hasResponse = false;
  readAt = null;
  isAtEnd = false;
  isLoading = false;
  isTailing = false;
  error = null;
  #search;
  #cursor = null;
  #gapCount = 0;
  #task = new AbortController();

  /** `search` has the parameters topic, partition, from, filter and limit of `/api/records`. */
  constructor(search) {
    this.#search = search;
  }

  /** Appends up to one page of records. */
  async readPage() {
    const signal = this.#startTask({ isLoading: true });
    let missing = this.#search.limit;
    for (let request = 0; request < REQUESTS_PER_PAGE_MAX && missing > 0; request++) {
      const response = await this.#read({ limit: missing }, ROWS_MAX, signal);
      if (signal.aborted) return;
      if (!response || response.is_at_end || (!response.scanned && !response.records.length)) break;
      missing -= response.records.length;
    }
    this.isLoading = false;
    redraw();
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

  async #read(params, rowsMax, signal) {
    const position = this.#cursor === null ? {} : { from: null, cursor: this.#cursor };
    let response = null;
    try {
      response = await get("records", { ...this.#search, ...position, ...params }, signal);
    } catch (error) {
      if (!signal.aborted) this.error = error;
    }
    if (response && !signal.aborted) this.#append(response, rowsMax);
    redraw();
    return response;
  }

  #append(response, rowsMax) {
    const { records, skipped } = response;
    if (skipped > 0) this.rows.push({ key: `gap ${this.#gapCount++}`, skipped });
    this.rows.push(
      ...records.map((record) => ({ key: `${record.partition}:${record.offset}`, record })),
    );
    this.dropped += this.rows.splice(0, this.rows.length - rowsMax).length;
    this.scanned += response.scanned;
    this.skipped += skipped;
    this.unavailablePartitions = response.unavailable_partitions;
    this.isAtEnd = response.is_at_end;
    this.hasResponse = true;
    this.readAt = Date.now();
    this.error = null;
    this.#cursor = response.cursor;
  }
}
