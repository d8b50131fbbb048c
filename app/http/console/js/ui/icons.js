// The icons, each one stroked path on a grid of 16 by 16.

import { h } from "../dom.js";

const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;

const PATHS = {
  overview: "M1.5 8.5h3l2-5.5 3 10 2-4.5h3",
  brokers: "M2 2.5h12v4.5H2zM2 9h12v4.5H2zM4.5 4.75h.5M4.5 11.25h.5",
  topics: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  groups: `${circle(6, 5.5, 2.5)}M1.5 13.5c.4-4.3 8.6-4.3 9 0M11 3.2c2.2.8 2.2 3.8 0 4.6M12.5 10.5c1.2.6 1.9 1.6 2 3`,
  sessions: `${circle(8, 8, 1)}M5.2 5.2a4 4 0 0 0 0 5.6M10.8 5.2a4 4 0 0 1 0 5.6M3.2 3.2a6.8 6.8 0 0 0 0 9.6M12.8 3.2a6.8 6.8 0 0 1 0 9.6`,
  tree: "M2 2h5v3H2zM9 6.5h5v3H9zM9 11.5h5v3H9zM4.5 5v8H9M4.5 8H9",
  clients: "M5.5 2v3M10.5 2v3M3.5 5h9v2a4.5 4.5 0 0 1-9 0zM8 11.5V14",
  rebalance: "M2 5h11M10.5 2.5L13 5l-2.5 2.5M14 11H3M5.5 8.5L3 11l2.5 2.5",
  rules: "M2 8h4l3-4h5M6 8l3 4h5M12 2l2 2-2 2M12 10l2 2-2 2",
  links:
    "M6 10l4-4M7 4.5l1.3-1.3a3.2 3.2 0 0 1 4.5 4.5L11.5 9M9 11.5l-1.3 1.3a3.2 3.2 0 0 1-4.5-4.5L4.5 7",
  bridges: "M1.5 10.5h13M3.5 3.5v10M12.5 3.5v10M3.5 4c2 4.5 7 4.5 9 0M8 7.5v3",
  user: `${circle(8, 5, 2.75)}M3 14c.4-5 9.6-5 10 0`,
  quotas: "M3 13a6.25 6.25 0 1 1 10 0zM8 9.5l2.5-3",
  edit: "M2.5 13.5l.7-3.2L11 2.5 13.5 5l-7.8 7.8zM9.5 4L12 6.5",
  delete: "M2.5 4.5h11M6 4.5v-2h4v2M4 4.5l.5 9h7l.5-9M6.7 7v4M9.3 7v4",
  messages: "M2 3h12v8.5H7.5L4.5 14v-2.5H2zM5 6h6M5 8.5h3.5",
  search: `${circle(7, 7, 4.5)}M10.5 10.5L14 14`,
  check: "M3 8.5l3.5 3.5L13 4.5",
  ok: `${circle(8, 8, 6.25)}M5.3 8.2l1.9 1.9 3.5-4`,
  warning: "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.01",
  info: `${circle(8, 8, 6.25)}M8 7.5V11M8 5.2v.01`,
  lock: "M3.5 7h9v7h-9zM5.5 7V4.5a2.5 2.5 0 0 1 5 0V7",
  menu: "M2.5 4h11M2.5 8h11M2.5 12h11",
  close: "M4 4l8 8M12 4l-8 8",
  plus: "M8 3v10M3 8h10",
  right: "M6 3.5L10.5 8 6 12.5",
  left: "M10 3.5L5.5 8l4.5 4.5",
  down: "M3.5 6L8 10.5 12.5 6",
  up: "M3.5 10L8 5.5l4.5 4.5",
  copy: "M5.5 5.5h8v8h-8zM3 10.5h-.5v-8h8V3",
  download: "M8 2v8M4.5 7L8 10.5 11.5 7M2.5 13.5h11",
  send: "M14 2L2 6.5l5 2.5 2.5 5zM7 9l7-7",
  refresh: "M13.5 8a5.5 5.5 0 1 1-1.8-4.1L13.5 5.5M13.5 2v3.5H10",
  pause: "M5.5 3.5v9M10.5 3.5v9",
  play: "M4.5 3l8 5-8 5z",
  logout: "M6.5 2.5h-4v11h4M6.5 8H14M11 5l3 3-3 3",
  system: "M2 3h12v8H2zM5.5 13.5h5",
  light: `${circle(8, 8, 2.5)}M8 1.5v1M8 13.5v1M1.5 8h1M13.5 8h1M3.4 3.4l.7.7M11.9 11.9l.7.7M3.4 12.6l.7-.7M11.9 4.1l.7-.7`,
  dark: "M13.5 9.5A5.8 5.8 0 1 1 6.5 2.5a5.2 5.2 0 0 0 7 7z",
};

/** A decorative icon in the colour of the text. */
export function icon(name) {
  return h(
    "svg.icon",
    { viewBox: "0 0 16 16", "aria-hidden": true },
    h("path", { d: PATHS[name] }),
  );
}
