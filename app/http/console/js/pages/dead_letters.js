// Warns of a dead-letter topic that would block its share group.

import { sentence } from "../format.js";
import { query } from "../store.js";
import { apiMessage, notice } from "../ui/widgets.js";

const INTERVAL_MS = 10_000;

/** @param {string} name */
export function deadLetterNotice(name) {
  const options = { intervalMs: INTERVAL_MS, isBackground: true };
  const { data, error } = query("admin/groups/dead-letters", { name }, options);
  if (error) return notice("info", "The dead-letter topic could not be checked.");
  return data?.problem && notice("warn", apiMessage(sentence(data.problem)));
}
