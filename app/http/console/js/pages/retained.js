// The question before a retained MQTT message is deleted.

import { post } from "../api.js";
import { spelled } from "../names.js";

/**
 * The dialog that clears `topic`. `publish` sends the empty retained message.
 * @param {string} topic
 * @param {() => Promise<unknown>} publish
 */
export function clearRetained(
  topic,
  publish = () => post("mqtt/publish", { topic, payload: { text: "" }, qos: 1, retain: true }),
) {
  return {
    title: `Clear the retained message of ${spelled(topic)}`,
    label: "Clear",
    isDangerous: true,
    text: "An empty retained message deletes whichever message this name has retained. Current subscribers receive the empty message, and new ones receive nothing.",
    submit: publish,
    done: () => "Cleared the retained message.",
  };
}
