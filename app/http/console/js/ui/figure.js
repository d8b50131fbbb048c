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
 * @typedef {string | false | null | undefined} Caveat Why a value is not the whole truth, if it is not.
 */

export const HIDDEN = "The ACLs may hide a part";
export const UNREPORTED = "A broker has not reported";
export const OUTDATED = "This broker is cut off from the controller, so its view may be outdated";

/** @type {(text: string) => boolean} */
const isZero = (text) => /^0($|[ /])/.test(text);

/**
 * A number for a sentence. With a caveat it is a lower bound, and "at least 0" says nothing.
 * @param {Value} value
 * @param {Format} format
 * @param {Caveat} caveat
 */
export function figureText(value, format = count, caveat = null) {
  if (value == null || Number.isNaN(value)) return UNKNOWN;
  const text = format(value);
  if (!caveat) return text;
  return isZero(text) ? UNKNOWN : `≥ ${text}`;
}

/**
 * A number. It is dimmed if it is unknown or zero, so that other numbers stand out.
 * @param {Value} value
 * @param {Format} format
 * @param {Caveat} caveat
 */
export function figure(value, format = count, caveat = null) {
  const text = figureText(value, format, caveat);
  const title = caveat || (text === UNKNOWN ? "Unknown" : null);
  return h("span", { class: (text === UNKNOWN || isZero(text)) && "faint", title }, text);
}

/**
 * "3 groups", "≥ 3 groups", or a dash.
 * @param {Value} value
 * @param {string} noun
 * @param {Caveat} caveat
 */
export function tally(value, noun, caveat = null) {
  return figure(value, (known) => plural(known, noun), caveat);
}

/**
 * `tone`, except that nothing is green with a caveat, or while the page cannot be refreshed.
 * @param {string} tone
 * @param {Caveat} caveat
 */
export function certainTone(tone, caveat = null) {
  return tone === "ok" && (caveat || freshness().error) ? "neutral" : tone;
}

/**
 * A label with a dot, for a state. Without `text`, the state is unknown.
 * @param {?string} text
 * @param {string} tone
 * @param {Caveat} caveat
 */
export function status(text = null, tone = "neutral", caveat = null) {
  const attributes = { class: text ? certainTone(tone, caveat) : "neutral", title: caveat };
  return h("span.chip.status", attributes, text || "Unknown");
}
