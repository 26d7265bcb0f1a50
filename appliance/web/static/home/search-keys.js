// @ts-nocheck
// `/` goes to the search of a page, Escape empties it.

const FIELDS = /^(INPUT|SELECT|TEXTAREA)$/;

// onEmpty: called after the text is gone. Returns what ends it.
export function searchKeys(search, onEmpty) {
  function onKey(event) {
    if (event.key === "/" && !FIELDS.test(event.target.tagName) && !event.ctrlKey && !event.metaKey && !event.altKey) {
      event.preventDefault();
      search.focus();
    } else if (event.key === "Escape" && event.target === search && search.value) {
      event.preventDefault();
      search.value = "";
      onEmpty();
    }
  }
  document.addEventListener("keydown", onKey);
  return () => document.removeEventListener("keydown", onKey);
}
