// Makes the white space in a name visible, wherever a reader would miss it.

// One plain space between two words is obvious. One at an end, beside a separator or beside another
// space is not, and neither is any other kind of space. `dom.js` escapes control characters.
const MISSABLE_SPACE = /(?<![^\s/:]) | (?![^\s/:])|(?! )\p{Zs}/gu;

/**
 * `name` with a mark for each space that is easy to miss.
 * @param {string} name
 */
export function spelled(name) {
  return name.replace(MISSABLE_SPACE, (space) =>
    space === " " ? "␣" : `\\u${space.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}

/**
 * A warning for a field in which `name` was typed or pasted, or null if it is what it looks like.
 * @param {string} name
 */
export function spaceWarning(name) {
  const text = spelled(name);
  return text === name ? null : `The name is \`${text}\`: its white space is part of it.`;
}
