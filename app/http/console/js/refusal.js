// Rewords a refusal of the API, whose text is written for the command line and for scripts.

const DESERIALIZE = /^Failed to deserialize [^:]*: ([\w.[\]]+): .*/s;
const KAFKA_CODE = /: ([A-Z_]+) \(-?\d+\)(?:: (?!`highwater )|(?:: `highwater .*)?$)/s;
const LIST_ADVICE = / `highwater \w+ list` shows [^.]*\./;
const REPLACE_ADVICE = /change it with `highwater bridge add --replace`/;

/**
 * `message` without Kafka's error code, and without commands for what the page itself does.
 * @param {string} message
 */
export function plainRefusal(message) {
  return message
    .replace(DESERIALIZE, "The value of `$1` is malformed or out of range.")
    .replace(KAFKA_CODE, (match, code) =>
      // Where no explanation follows, the code's name is the only reason.
      match.endsWith(": ") ? ": " : `: ${code.toLowerCase().replaceAll("_", " ")}`,
    )
    .replace(LIST_ADVICE, "")
    .replace(REPLACE_ADVICE, "edit that bridge");
}
