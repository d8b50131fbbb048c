// After a search for "add a user", mdBook would highlight every letter "a" on the page.
for (const mark of document.querySelectorAll("main mark")) {
  if (mark.textContent.length < 3) mark.replaceWith(mark.textContent);
}

// A name, such as that of a setting or an option, stays on one line, unless it is longer than a line.
const names = [...document.querySelectorAll("main :not(pre) > code")].filter((code) => /^\S{1,60}$/.test(code.textContent));
for (const code of names) code.style.setProperty("--length", code.textContent.length);

for (const table of document.querySelectorAll("main table")) {
  const titles = [...table.querySelectorAll("th")].map((cell) => cell.textContent);
  for (const cell of table.querySelectorAll("td")) {
    if (titles[cell.cellIndex]) cell.dataset.title = titles[cell.cellIndex];
  }
}

function fitToWidth() {
  const wrappers = [...document.querySelectorAll("main .table-wrapper")];
  for (const code of names) code.classList.add("name");
  for (const wrapper of wrappers) wrapper.classList.remove("stacked");
  for (const wrapper of wrappers.filter((wrapper) => wrapper.scrollWidth > wrapper.clientWidth)) wrapper.classList.add("stacked");
  const edge = document.querySelector("main").getBoundingClientRect().right;
  for (const code of names.filter((code) => code.getBoundingClientRect().right > edge)) code.classList.remove("name");
}

let fittedWidth;
new ResizeObserver(([{ contentRect }]) => {
  if (contentRect.width !== fittedWidth) requestAnimationFrame(fitToWidth);
  fittedWidth = contentRect.width;
}).observe(document.querySelector("main"));
fitToWidth();
document.fonts.ready.then(fitToWidth);
