// Back and Forward. They return to the place on a page that the reader left, which a browser cannot, because the page
// is empty at first. While a dialog is open, Back closes it.

const PLACES_MAX = 50;
const FILLED_WITHIN_MS = 5000;

/** @type {Map<string, number>} */
const places = new Map();
let followed = "";
let ownHash = "";
let stop = () => {};

history.scrollRestoration = "manual";
document.addEventListener("click", ({ target }) => {
  followed = /** @type {Element} */ (target).closest("a")?.href ?? "";
});
for (const type of ["wheel", "pointerdown", "keydown"]) addEventListener(type, () => stop(), { passive: true });

/** Note that the present entry of the history belongs to the page that is shown. */
export function claimAddress() {
  ownHash = location.hash;
}

/**
 * Put a page's state into its address. After Back, a page lives on until `hashchange`, but the entry is another's.
 * @param {string} address
 */
export function replaceAddress(address) {
  if (location.hash !== ownHash) return;
  history.replaceState(null, "", address);
  claimAddress();
}

/** @param {string} url */
export function keepPlace(url) {
  stop();
  places.delete(url);
  places.set(url, scrollY);
  if (places.size > PLACES_MAX) places.delete([...places.keys()][0]);
}

/**
 * Scroll as the content grows, until the reader does something. A link leads to the top of a page.
 * @param {Element | null} content
 */
export function returnToPlace(content) {
  const top = followed === location.href ? 0 : places.get(location.href);
  followed = "";
  if (!top || !content) return;
  const growth = new ResizeObserver(() => scrollTo(0, top));
  const timer = setTimeout(() => stop(), FILLED_WITHIN_MS);
  stop = () => {
    growth.disconnect();
    clearTimeout(timer);
  };
  growth.observe(content);
}

/** Add a step to the history, so that Back closes the dialog on top and stays on the page. */
export function catchBack() {
  if (history.state === "dialog") return;
  history.replaceState("below dialog", "");
  history.pushState("dialog", "");
}

/** @param {PopStateEvent} event */
function onBack({ state }) {
  if (state !== "below dialog") return;
  history.replaceState(null, "");
  const open = [...document.querySelectorAll("dialog")].filter((each) => each.open);
  // The dialog was closed in another way, so the reader means the page before.
  if (!open.length) return history.back();
  open.pop()?.close();
  if (open.length) catchBack();
}

// The steps outlast a reload.
addEventListener("popstate", onBack);
