// Warns of a dead-letter topic that would block its share group.

import { sentence } from "../format.js";
import { query } from "../store.js";
import { apiMessage, notice } from "../ui/widgets.js";

const INTERVAL_MS = 10_000;

/** @param {string} name */
export function deadLetterNotice(name) {
  const options = { intervalMs: INTERVAL_MS, isBackground: true };
  const { data, error } = query("admin/groups/dead-letters", { name }, options);
  if (data?.problem) return notice("warn", apiMessage(sentence(data.problem)));
  // That check assumes that the settings which the user may not read are right.
  const topic = query("topic", { name }, options);
  if (!data && !error) return null;
  if (topic.error?.status === 404)
    return notice("warn", "The dead-letter topic does not exist. Unless the brokers create it, dead letters block the group.");
  const isUnchecked = error || topic.error || topic.data?.settings === null;
  return isUnchecked && notice("info", "The dead-letter topic could not be checked.");
}
