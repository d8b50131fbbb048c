// Follows the pages of a listing, so that its items can be sorted or filtered together.

import { query } from "./store.js";

// The most that the API returns at a time.
export const API_PAGE_LEN = 500;

/**
 * The responses that have arrived for the first `countMax` pages of a listing with `after` and `next`.
 * `waiting` is the query of a page without one. `isWhole` is set if no page follows.
 * @param {string} path
 * @param {object} params
 * @param {number} countMax
 * @param {number} intervalMs
 * @returns {{responses: any[], waiting: ?{error: ?Error}, isWhole: boolean}}
 */
export function queryPages(path, params, countMax, intervalMs) {
  const responses = [];
  for (let after = null; responses.length < countMax; ) {
    const page = query(path, { ...params, after, limit: API_PAGE_LEN }, { intervalMs });
    if (!page.data) return { responses, waiting: page, isWhole: false };
    responses.push(page.data);
    after = page.data.next;
    if (after == null) return { responses, waiting: null, isWhole: true };
  }
  return { responses, waiting: null, isWhole: false };
}
