// Describes the page as a tree of plain objects, and updates the DOM to match it.
//
// Strings only ever become text nodes, so names and record contents cannot become markup. Nodes
// that are still described are kept, which preserves focus, selection and scroll positions.

const SVG = "http://www.w3.org/2000/svg";
const SVG_TAGS = new Set(["svg", "path"]);

// Control, bidirectional, zero-width and other default-ignorable characters. Emoji need the
// variation selector U+FE0F, and it cannot hide or reorder text.
const INVISIBLE = /(?!\ufe0f)[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/gu;
const INVISIBLE_IN_BLOCK = new RegExp(`(?![\\n\\t])${INVISIBLE.source}`, "gu");
const SHORT_ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };
// Above this count, the escapes of a string are plain text instead of an element each.
const MARKED_ESCAPES_MAX = 200;

const descriptions = new WeakMap();
const keys = new WeakMap();
let root, view, frame;
let isFocusLost = false;

/**
 * Describes an element. `selector` is a tag with classes, such as "td.number". The attributes are
 * optional: `key` identifies an item of a list, `style` is an object, and `on...` are functions.
 * Children are descriptions, strings, numbers or arrays; null, undefined and false are left out.
 */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const first = children[0];
  const hasAttributes = first?.constructor === Object && !first.isNode;
  const { key, ...attributes } = hasAttributes ? children.shift() : {};
  attributes.class = [...classes, attributes.class].filter(Boolean).join(" ") || null;
  return { isNode: true, tag, key, attributes, children: flatten(children, "", []) };
}

/** Text whose line breaks and tabs are layout, for use inside `pre`. */
export function block(text) {
  return reveal(text, INVISIBLE_IN_BLOCK);
}

/** `text` with invisible characters replaced by escapes, for titles and labels. */
export function escaped(text, pattern = INVISIBLE) {
  return text.replace(pattern, (character) => {
    const code = character.codePointAt(0).toString(16);
    return (
      SHORT_ESCAPES[character] ?? (code.length > 4 ? `\\u{${code}}` : `\\u${code.padStart(4, "0")}`)
    );
  });
}

/** Makes `element` show the result of `describe()`, now and after each redraw. */
export function mount(element, describe) {
  [root, view] = [element, describe];
  redrawNow();
}

/** Redraws before the next frame. */
export function redraw() {
  frame ??= requestAnimationFrame(redrawNow);
}

/** Redraws before returning. */
export function redrawNow() {
  cancelAnimationFrame(frame);
  frame = undefined;
  if (!root) return;
  const focused = document.activeElement;
  updateChildren(root, flatten([view()], "", []));
  isFocusLost ||= !focused.isConnected;
  if (isFocusLost) restoreFocus();
}

// After the focused element is removed, the keyboard continues in the page as soon as there is one.
function restoreFocus() {
  if (document.activeElement === document.body)
    root.querySelector("[autofocus], main[tabindex]")?.focus({ preventScroll: true });
  isFocusLost = document.activeElement === document.body;
}

function textNode(text) {
  return { isNode: true, tag: "#text", text };
}

function reveal(text, pattern) {
  const nodes = [];
  let start = 0;
  for (const { 0: character, index } of text.matchAll(pattern)) {
    if (nodes.length > 2 * MARKED_ESCAPES_MAX) return textNode(escaped(text, pattern));
    nodes.push(textNode(text.slice(start, index)), h("span.escape", escaped(character)));
    start = index + character.length;
  }
  return start ? [...nodes, textNode(text.slice(start))] : textNode(text);
}

// Appends [key, description] for each child. Without an explicit key, a child is identified by its
// position in the nested arrays, so a conditional sibling does not change its identity.
function flatten(children, prefix, result) {
  children.forEach((given, index) => {
    if (given == null || given === false || given === "") return;
    const child = typeof given === "object" ? given : reveal(String(given), INVISIBLE);
    if (Array.isArray(child)) flatten(child, `${prefix}${index}.`, result);
    else
      result.push([`${child.tag} ${prefix}${child.key == null ? index : `=${child.key}`}`, child]);
  });
  return result;
}

function create({ tag }) {
  if (tag === "#text") return document.createTextNode("");
  return SVG_TAGS.has(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
}

function update(node, description) {
  const previous = descriptions.get(node);
  if (previous === description) return;
  descriptions.set(node, description);
  if (description.tag === "#text") {
    if (previous?.text !== description.text) node.data = description.text;
    return;
  }
  // Children come first, because the value of a `select` refers to its options.
  updateChildren(node, description.children);
  const [before, after] = [previous?.attributes ?? {}, description.attributes];
  for (const name in { ...before, ...after }) {
    if (before[name] !== after[name]) setAttribute(node, name, after[name], before[name]);
  }
}

function setAttribute(element, name, value, previous) {
  if (name.startsWith("on")) {
    // A handler that returned false would cancel the default action.
    element[name] = value ? (event) => void value(event) : null;
  } else if (name === "style") {
    // The content security policy allows the CSSOM, but no style attribute.
    for (const property in { ...previous, ...value }) {
      const text = value?.[property] ?? "";
      if (property.startsWith("--")) element.style.setProperty(property, text);
      else element.style[property] = text;
    }
  } else if (name === "value" || name === "checked") {
    // Reached only when the described value changes, so text that is being typed is kept.
    if (element[name] !== value) element[name] = value ?? "";
  } else if (value == null || (value === false && !name.startsWith("aria-"))) {
    element.removeAttribute(name);
  } else {
    element.setAttribute(name, name === "title" ? escaped(value) : value);
  }
}

function updateChildren(parent, children) {
  const unused = new Set(parent.childNodes);
  const byKey = new Map([...unused].map((node) => [keys.get(node), node]));
  const nodes = children.map(([key, description]) => {
    const node = unused.delete(byKey.get(key)) ? byKey.get(key) : create(description);
    keys.set(node, key);
    update(node, description);
    return node;
  });
  for (const node of unused) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    // Moving a node drops its focus and selection, so its siblings are moved instead.
    if (node === next || (node.parentNode === parent && isInUse(node))) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

function isInUse(node) {
  return node.contains(document.activeElement) || node.contains(getSelection().anchorNode);
}
