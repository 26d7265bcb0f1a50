// A page whose address has moved to a node of another version. That node has none of the page's own modules.

/** Return whether the node that answers now would send other modules than this page has. */
async function isOutdated() {
  const answer = await fetch(location.pathname, { cache: "no-store" });
  const entry = /<script type="module" src="([^"]*app\.js)">/.exec(await answer.text())?.[1];
  return entry !== undefined && new URL(entry, location.href).href !== new URL("app.js", import.meta.url).href;
}

/**
 * Handle a failed import that the reader waits for: load the node's own version of the page, or else fail again.
 * @param {unknown} failure @returns {Promise<never>}
 */
export async function reloadIfOutdated(failure) {
  if (!(await isOutdated().catch(() => false))) throw failure;
  location.reload();
  return new Promise(() => {});
}
