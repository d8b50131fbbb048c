// Formats numbers, sizes and times. Every function returns UNKNOWN for null.

export const UNKNOWN = "–";

const grouped = new Intl.NumberFormat("en-US");
const abbreviated = new Intl.NumberFormat("en-US", {
  notation: "compact",
  maximumSignificantDigits: 3,
});
const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

const orUnknown =
  (format) =>
  (value, ...more) =>
    value == null ? UNKNOWN : format(value, ...more);
// An integer above 2^53 is a string of its digits: see `parseJson`.
const narrow = (big) => (Number.isSafeInteger(Number(big)) ? Number(big) : String(big));
const pad = (number, width = 2) => String(number).padStart(width, "0");

/** 1,234,567 */
export const count = orUnknown((value) => grouped.format(value));

/** "1 topic", "2 topics" */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** A rate without its unit: 0.4, 1,234 or 1.23M. */
export const rate = orUnknown((value) => {
  if (value >= 100_000) return abbreviated.format(value);
  return grouped.format(value < 10 ? Number(value.toFixed(1)) : Math.round(value));
});

/** 512 B, 1.5 KiB */
export const bytes = orUnknown((value) => {
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), BYTE_UNITS.length - 1);
  const scaled = value / 1024 ** power;
  return `${Number(scaled.toFixed(power > 0 && scaled < 100 ? 1 : 0))} ${BYTE_UNITS[power]}`;
});

/** 1.5 KiB/s */
export const byteRate = orUnknown((value) => `${bytes(value)}/s`);

/** A number of seconds in its two largest units: 0.35 ms, 4.2 s, 3 min 20 s, 7 d. */
export const duration = orUnknown((seconds) => {
  if (seconds <= 0) return "0 s";
  if (seconds < 1) return `${Number((seconds * 1000).toPrecision(seconds < 0.1 ? 2 : 3))} ms`;
  if (seconds < 10) return `${Number(seconds.toFixed(1))} s`;
  const whole = Math.round(seconds);
  const parts = [
    [whole / 86400, "d"],
    [(whole / 3600) % 24, "h"],
    [(whole / 60) % 60, "min"],
    [whole % 60, "s"],
  ];
  const first = parts.findIndex(([amount]) => amount >= 1);
  const shown = parts.slice(first, first + 2).filter(([amount]) => amount >= 1);
  return shown.map(([amount, unit]) => `${count(Math.floor(amount))} ${unit}`).join(" ");
});

/** 14:05:09, in local time. */
export const clock = orUnknown((ms) => {
  const date = new Date(ms);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map((part) => pad(part)).join(":");
});

/** 2026-11-30 14:05:09.123, in local time. A number that is no date is returned as it is. */
export const timestamp = orUnknown((ms) => {
  const date = new Date(ms);
  if (ms < 0 || Number.isNaN(date.getTime())) return String(ms);
  const day = `${pad(date.getFullYear(), 4)}-${pad(date.getMonth() + 1)}-${pad(date.getDate())}`;
  return `${day} ${clock(ms)}.${pad(date.getMilliseconds(), 3)}`;
});

/** A timestamp without the date if that is today, and otherwise without milliseconds. */
export const shortTimestamp = orUnknown((ms) => {
  const [day, time] = timestamp(ms).split(" ");
  if (!time) return day;
  return timestamp(Date.now()).startsWith(day) ? time : `${day} ${clock(ms)}`;
});

/** "0–3, 7" for [0, 1, 2, 3, 7]. */
export function ranges(numbers) {
  const runs = [];
  for (const number of [...numbers].sort((a, b) => a - b)) {
    if (runs.at(-1)?.[1] === number - 1) runs.at(-1)[1] = number;
    else runs.push([number, number]);
  }
  return runs.map(([first, last]) => (first === last ? first : `${first}–${last}`)).join(", ");
}

/** The sum of the integers `value(item)`, or null if any of them is unknown. */
export function sum(items, value) {
  const values = items.map(value);
  return values.some((part) => part == null)
    ? null
    : narrow(values.reduce((total, part) => total + BigInt(part), 0n));
}

/** `a - b`, or null if either is unknown. */
export function difference(a, b) {
  if (a == null || b == null) return null;
  return typeof a === "number" && typeof b === "number" ? a - b : narrow(BigInt(a) - BigInt(b));
}

/** An API error message as a sentence. */
export function sentence(message) {
  return message
    .replace(/^[a-z](?=[a-z]* )/, (first) => first.toUpperCase())
    .replace(/(?<=[\w)])$/, ".");
}
