// Warns of a dead-letter topic that would block its share group.

import { query } from "../store.js";
import { apiMessage, notice } from "../ui/widgets.js";

const ENABLE = "errors.deadletterqueue.group.enable";
const AUTO_CREATE = "errors.deadletterqueue.auto.create.topics.enable";
const INTERVAL_MS = 10_000;

/** @param {string} name */
export function deadLetterNotice(name) {
  const { data, error } = query("topic", { name }, { intervalMs: INTERVAL_MS, isBackground: true });
  /** @type {{name: string, value: ?string}[] | undefined} */
  const settings = data?.settings;
  /** @param {string} key */
  const value = (key) => settings?.find((setting) => setting.name === key)?.value;
  /** @param {string} cause */
  const blocks = (cause) =>
    notice("warn", apiMessage(`Dead letters will block the group, because \`${name}\` ${cause}.`));
  if (error?.status === 404)
    return blocks(`does not exist, unless the brokers have \`${AUTO_CREATE}=true\``);
  if (!settings)
    return (data || error) && notice("info", "The dead-letter topic could not be checked.");
  if (value(ENABLE) !== "true") return blocks(`lacks the setting \`${ENABLE}=true\``);
  return (
    value("cleanup.policy")?.includes("compact") &&
    blocks("is compacted, and rejects those without a key")
  );
}
