// Returns a sentence for each layout defect of the open dialog, or else of the page.
() => {
  const TOLERANCE_PX = 1.5;
  // These may end in an ellipsis: the whole text is one click away, or is the page's heading.
  const TRUNCATED = ".excerpt, .breadcrumbs .current";
  const NOT_SHOWN = ".hidden, .skip, option, textarea, noscript, .toast";

  const panel = document.querySelector(".panel");
  const isCovering = panel && getComputedStyle(panel).position === "fixed";
  const root = document.querySelector("dialog") ?? (isCovering ? panel : document.body);
  const screenWidth = document.documentElement.clientWidth;
  const defects = new Set();
  const isShown = (element) => element.checkVisibility() && !element.closest(NOT_SHOWN);
  const quote = (node) => `"${(node.textContent.trim() || node.outerHTML).slice(0, 60)}"`;

  // The part of `box` that the ancestors of `node` leave visible.
  function visiblePart(node, { left, right, top, bottom }) {
    for (let parent = node.parentElement; root.contains(parent); parent = parent.parentElement) {
      const { overflowX, overflowY } = getComputedStyle(parent);
      if (overflowX === "visible") continue;
      const edge = parent.getBoundingClientRect();
      const isBeside = left < edge.left - TOLERANCE_PX || right > edge.right + TOLERANCE_PX;
      const isBelow = overflowY === "hidden" && bottom > edge.bottom + TOLERANCE_PX;
      if ((isBeside || isBelow) && !parent.matches(TRUNCATED))
        defects.add(`${quote(node)} is cut off`);
      [left, right] = [Math.max(left, edge.left), Math.min(right, edge.right)];
      [top, bottom] = [Math.max(top, edge.top), Math.min(bottom, edge.bottom)];
      if (left >= right || top >= bottom) return [];
    }
    if (left < -TOLERANCE_PX || right > screenWidth + TOLERANCE_PX)
      defects.add(`${quote(node)} is off the screen`);
    return [{ node, left, right, top, bottom }];
  }

  const boxes = [];
  const texts = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
  for (let node; (node = texts.nextNode());) {
    if (!node.data.trim() || !isShown(node.parentElement)) continue;
    const range = new Range();
    range.selectNodeContents(node);
    const lines = [...range.getClientRects()];
    const isSqueezed = lines.length > 2 && node.length / lines.length < 6;
    if (isSqueezed && !node.parentElement.closest("pre")) defects.add(`${quote(node)} is squeezed`);
    boxes.push(...lines.flatMap((line) => visiblePart(node, line)));
  }
  for (const control of [
    ...root.querySelectorAll("button, input, select, .button, .icon-button"),
  ].filter(isShown)) {
    boxes.push(...visiblePart(control, control.getBoundingClientRect()));
  }

  boxes.forEach((a, index) => {
    for (const b of boxes.slice(index + 1)) {
      const width = Math.min(a.right, b.right) - Math.max(a.left, b.left);
      const height = Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top);
      const isNested = b.node.contains(a.node) || a.node.parentElement.matches(".search kbd");
      if (width > TOLERANCE_PX && height > TOLERANCE_PX && !isNested) {
        defects.add(`${quote(a.node)} overlaps ${quote(b.node)}`);
      }
    }
  });

  for (const cell of [...root.querySelectorAll("td, dt, dd, .stat")].filter(isShown)) {
    const isWider = cell.scrollWidth > cell.clientWidth + TOLERANCE_PX;
    if (isWider && cell.textContent && !cell.matches(TRUNCATED)) {
      defects.add(`${quote(cell)} is wider than its cell`);
    }
  }
  for (const cell of [...root.querySelectorAll("td.number")].filter(isShown)) {
    const isInColumn = getComputedStyle(cell).display === "table-cell";
    const hasLabel =
      /[a-z]/i.test(cell.dataset.label ?? "") &&
      getComputedStyle(cell, "::before").content !== "none";
    if (!isInColumn && !hasLabel && /^[\d,.]+$/.test(cell.textContent))
      defects.add(`${quote(cell)} has no label`);
  }
  if (document.documentElement.scrollWidth > screenWidth) defects.add("the page scrolls sideways");
  return [...defects];
};
