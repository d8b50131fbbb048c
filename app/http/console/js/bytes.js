// Converts the API's BYTES, `{len, text}` or `{len, base64}`, to JSON, text and hex.

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
// Indentation may add this much to a value, and more per character. Deep nesting needs far more.
const INDENT_LEN_FREE = 32 * 1024;
const INDENT_LEN_PER_CHARACTER = 6;
const HEX_ROW_LEN = 8;

/** The bytes as a Uint8Array. */
export function toArray(bytes) {
  if (bytes.text != null) return new TextEncoder().encode(bytes.text);
  const binary = atob(bytes.base64);
  const array = new Uint8Array(binary.length);
  for (let index = 0; index < binary.length; index++) array[index] = binary.charCodeAt(index);
  return array;
}

/** The bytes as text, with U+FFFD for what is not UTF-8. */
export function toText(bytes) {
  return bytes.text ?? new TextDecoder("utf-8", { ignoreBOM: true }).decode(toArray(bytes));
}

/** "de ad be ef" */
export function toHex(array) {
  return Array.from(array, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
}

/** Rows of position, 16 bytes in hex and their ASCII characters. */
export function hexDump(array) {
  const rows = [];
  for (let start = 0; start < array.length; start += HEX_ROW_LEN) {
    const row = array.subarray(start, start + HEX_ROW_LEN);
    const ascii = String.fromCharCode(
      ...row.map((byte) => (byte >= 0x20 && byte < 0x7f ? byte : 0x2e)),
    );
    rows.push(
      `${start.toString(16).padStart(4, "0")}  ${toHex(row).padEnd(3 * HEX_ROW_LEN)} ${ascii}`,
    );
  }
  return rows.join("\n");
}

/** Whether the bytes are one complete JSON value. */
export function isJson(bytes) {
  if (bytes.text == null || bytes.is_truncated) return false;
  try {
    JSON.parse(bytes.text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Indents valid JSON, as a list of `[kind, text]` with the kinds key, string, literal and syntax.
 *
 * Only white space changes. Parsing and serializing would round numbers above 2^53, drop duplicate
 * keys and reorder numeric keys. Returns null if the value is nested too deeply for its size.
 */
export function indentJson(text) {
  const tokens = text.match(JSON_TOKEN);
  const parts = [];
  let depth = 0;
  let room = INDENT_LEN_FREE + INDENT_LEN_PER_CHARACTER * text.length;
  const newLine = () => {
    room -= 2 * depth;
    return `\n${"  ".repeat(depth)}`;
  };
  for (let index = 0; index < tokens.length; index++) {
    if (room < 0) return null;
    const [token, next] = [tokens[index], tokens[index + 1]];
    if (token === "{" || token === "[") {
      const isEmpty = next === "}" || next === "]";
      if (isEmpty) index++;
      else depth++;
      parts.push(["syntax", token + (isEmpty ? next : newLine())]);
    } else if (token === "}" || token === "]") {
      depth--;
      parts.push(["syntax", newLine() + token]);
    } else if (token === "," || token === ":") {
      parts.push(["syntax", token + (token === "," ? newLine() : " ")]);
    } else {
      parts.push([next === ":" ? "key" : token[0] === '"' ? "string" : "literal", token]);
    }
  }
  return parts;
}

/** The API's INPUT for `text` in `encoding`. Throws an Error that says what is wrong. */
export function toInput(text, encoding) {
  if (encoding === "null") return null;
  if (encoding === "text") return { text };
  const digits = text.replace(/\s/g, "");
  if (encoding === "hex") {
    if (/[^0-9a-f]/i.test(digits) || digits.length % 2)
      throw new Error("Hex needs pairs of the digits 0-9 and a-f.");
    return {
      base64: btoa(digits.replace(/../g, (pair) => String.fromCharCode(parseInt(pair, 16)))),
    };
  }
  try {
    return { base64: btoa(atob(digits)) };
  } catch {
    throw new Error("The value is not valid Base64.");
  }
}
