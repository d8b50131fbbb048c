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
  /** Oldest first: `{key, record}`, or `{key, skipped, isTail}` where offsets were left out. */
  rows = [];
  /** How many older offsets a search has not reached, or 0 if the broker did not say. */
  unsearched = 0;
  /** The partitions that some request could not read. A later one need not return their records. */
  unavailablePartitions = [];
  /** Why the search could not look into a value that names a schema. */
  undecoded = null;
  hasResponse = false;
  readAt = null;
  isAtEnd = false;
  isLoading = false;
  isTailing = false;
  error = null;
  #search;
  #cursor = null;
  #olderCursor = null;
  /** The rows by response, oldest first, each as `{rows, start, end}` with the cursors around it. */
  #pages = [];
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

  /** Appends up to one page of records. The first page of the newest ones is filled backward. */
  readPage() {
    const isBackward = !this.hasResponse && this.#search.from === "latest";
    return this.#fillPage(async (limit, signal) => {
      if (isBackward && this.hasResponse) return this.#readBefore(limit, signal);
      const response = await this.#read({ limit }, ROWS_MAX, signal);
      return (isBackward ? this.hasOlder : !response?.is_at_end) ? response : null;
    });
  }

  /** Prepends up to one page of records. */
  readOlder() {
    return this.#fillPage((limit, signal) => this.#readBefore(limit, signal));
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

  async #readBefore(limit, signal) {
    const response = await this.#request({ from: null, before: this.#olderCursor, limit }, signal);
    if (response) this.#prepend(response);
    return this.hasOlder ? response : null;
  }

  async #read(params, rowsMax, signal) {
    const position = this.#cursor === null ? {} : { from: null, cursor: this.#cursor };
    const response = await this.#request({ ...position, ...params }, signal);
    if (response) this.#append(response, rowsMax, params.tail);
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
    const unavailable = new Set([...this.unavailablePartitions, ...response.unavailable_partitions]);
    this.unavailablePartitions = [...unavailable].sort((a, b) => a - b);
    this.undecoded ??= response.undecoded;
    this.error = null;
    return response;
  }

  #append({ records, cursor, older, skipped, is_at_end }, rowsMax, isTail) {
    const rows = records.map(toRow);
    // What the first request did not search is older, and is left to `readOlder`.
    if (this.#cursor === null) [this.#olderCursor, this.unsearched] = [older, skipped];
    else if (skipped > 0) rows.unshift({ key: `gap ${this.#gapCount++}`, skipped, isTail });
    if (rows.length > 0) this.#pages.push({ rows, start: this.#cursor ?? older, end: cursor });
    this.#cursor = cursor;
    this.#trim(rowsMax, () => {
      this.#olderCursor = this.#pages.shift().end;
      this.unsearched = 0;
    });
    this.isAtEnd = is_at_end;
    this.hasResponse = true;
    this.readAt = Date.now();
  }

  #prepend({ records, older, skipped }) {
    const rows = records.map(toRow);
    if (rows.length > 0) this.#pages.unshift({ rows, start: older, end: this.#olderCursor });
    [this.#olderCursor, this.unsearched] = [older, skipped];
    this.#trim(ROWS_MAX, () => {
      this.#cursor = this.#pages.pop().start;
      this.isAtEnd = false;
    });
  }

  /** Bounds the list by whole responses, because only their edges have a cursor to return to. */
  #trim(rowsMax, dropPage) {
    const rows = () => this.#pages.flatMap((page) => page.rows);
    while (this.#pages.length > 1 && rows().length > rowsMax) dropPage();
    this.rows = rows();
  }
}
