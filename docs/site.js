// After a search for "add a user", mdBook would highlight every letter "a" on the page.
for (const mark of document.querySelectorAll("main mark")) {
  if (mark.textContent.length < 3) mark.replaceWith(mark.textContent);
}
