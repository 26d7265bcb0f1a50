// Back and Forward return to the place on a page that the reader left. A browser cannot: the page is empty at first.

const PLACES_MAX = 50;
const FILLED_WITHIN_MS = 5000;

/** @type {Map<string, number>} */
const places = new Map();
let followed = "";
let stop = () => {};

history.scrollRestoration = "manual";
document.addEventListener("click", ({ target }) => {
  followed = /** @type {Element} */ (target).closest("a")?.href ?? "";
});
for (const type of ["wheel", "pointerdown", "keydown"]) addEventListener(type, () => stop(), { passive: true });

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
