// Prints every number and state that may be unknown, hidden or partial.
//
// These functions take the value and not its text, so they can guarantee that such a value is
// never shown as 0 or as green.

import { h } from "../dom.js";
import { UNKNOWN, count, plural } from "../format.js";
import { freshness } from "../store.js";

/**
 * @typedef {number | string | null | undefined} Value An integer above 2^53 is a string.
 * @typedef {(value: any) => string} Format
 * @typedef {string | false | null | undefined} Doubt Why a value is not the whole truth, if it is not.
 */

export const HIDDEN = "The ACLs may hide a part";
export const UNREPORTED = "A broker has not reported";
export const OUTDATED = "This broker is cut off from the controller, so its view may be outdated";

/** @type {(text: string) => boolean} */
const isZero = (text) => /^0($|[ /])/.test(text);

/**
 * A number for a sentence. With a doubt it is a lower bound, and "at least 0" says nothing.
 * @param {Value} value
 * @param {Format} format
 * @param {Doubt} doubt
 */
export function figureText(value, format = count, doubt = null) {
  if (value == null || Number.isNaN(value)) return UNKNOWN;
  const text = format(value);
  if (!doubt) return text;
  return isZero(text) ? UNKNOWN : `≥ ${text}`;
}

/**
 * A number. It is dimmed if it is unknown or zero, so that other numbers stand out.
 * @param {Value} value
 * @param {Format} format
 * @param {Doubt} doubt
 */
export function figure(value, format = count, doubt = null) {
  const text = figureText(value, format, doubt);
  const title = doubt || (text === UNKNOWN ? "Unknown" : null);
  return h("span", { class: (text === UNKNOWN || isZero(text)) && "faint", title }, text);
}

/**
 * "3 groups", "≥ 3 groups", or a dash.
 * @param {Value} value
 * @param {string} noun
 * @param {Doubt} doubt
 */
export function tally(value, noun, doubt = null) {
  return figure(value, (known) => plural(known, noun), doubt);
}

/**
 * `tone`, except that nothing is green in doubt, or while the page cannot be refreshed.
 * @param {string} tone
 * @param {Doubt} doubt
 */
export function certainTone(tone, doubt = null) {
  return tone === "ok" && (doubt || freshness().error) ? "neutral" : tone;
}

/**
 * A label with a dot, for a state. Without `text`, the state is unknown.
 * @param {?string} text
 * @param {string} tone
 * @param {Doubt} doubt
 */
export function status(text = null, tone = "neutral", doubt = null) {
  const attributes = { class: text ? certainTone(tone, doubt) : "neutral", title: doubt };
  return h("span.chip.status", attributes, text || "Unknown");
}
