// A panel with details beside a list.

import { h } from "../dom.js";
import { linkHere, navigate } from "../router.js";
import { icon } from "./icons.js";

/** `list`, with `details` beside it unless that is null. */
export function split(list, details) {
  return h("div.split", { class: details && "open" }, list, details);
}

/** A panel. Closing it leads to `closedHref`, and returns the focus to the selected row. */
export function panel(title, closedHref, content) {
  const onclick = () => {
    document.querySelector("tr.selected a")?.focus({ preventScroll: true });
  };
  return h(
    "aside.card.panel",
    { "aria-label": "Details", tabindex: -1 },
    h(
      "header.card-header",
      h("h2", title),
      h(
        "a.icon-button.close",
        { href: closedHref, title: "Close (Esc)", "aria-label": "Close", onclick },
        icon("close"),
      ),
    ),
    content,
  );
}

/** The attributes of a link that opens a panel. From the keyboard, it also focuses the panel. */
export function panelLink(changes) {
  const onclick = (event) => {
    if (event.detail > 0 || event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    navigate(changes);
    document.querySelector(".panel")?.focus({ preventScroll: true });
  };
  return { href: linkHere(changes), onclick };
}
