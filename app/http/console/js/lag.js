// What a group can still read, from its position and the ends of a partition.

import { difference } from "./format.js";

/**
 * @typedef {?(number | string)} Count
 * @typedef {{committed: Count, log_start: Count, high_watermark: Count, lag: Count}} Position
 */

export const UNCOMMITTED = "The group has no offset in some partitions, which are not counted";

/**
 * The API's lag also counts offsets that are deleted. Here these are `deleted` instead.
 * @param {Position} position
 * @returns {{lag: Count, deleted: Count}}
 */
export function splitLag({ committed, log_start, high_watermark, lag }) {
  const stored = difference(high_watermark, log_start);
  const deleted = difference(log_start, committed);
  return {
    lag: lag != null && stored != null && Number(stored) < Number(lag) ? stored : lag,
    deleted: deleted != null && Number(deleted) < 0 ? 0 : deleted,
  };
}

/**
 * The groups of `/api/groups`, each with a `lag` without the deleted offsets, and its `caveat`.
 * @param {{lag: Count, deleted: Count, is_lag_partial: boolean}[]} [groups]
 */
export function withReadableLag(groups) {
  return groups?.map((group) => ({
    ...group,
    lag: difference(group.lag, group.deleted),
    caveat: group.is_lag_partial && UNCOMMITTED,
  }));
}
