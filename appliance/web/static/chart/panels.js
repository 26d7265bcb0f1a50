// The plots of a chart, one below the other on one time axis: one for each quantity, and one for each timeline.
// A tip above the plot tells the values under the pointer or the finger.

import { Plot } from "../plot.js";
import { useLatest, useListener } from "../ui/hooks.js";
import { classes, Dot } from "../ui/parts.js";
import { html, useLayoutEffect, useRef, useState } from "../ui/preact.js";
import { barPanel, EARLIER, stacksOf } from "./bars.js";
import { spanText } from "./caption.js";
import { withCaveats } from "./caveats.js";
import { withStruck } from "./correcting/struck.js";
import { linePanel } from "./lines.js";
import { hasTimeline, timelinePanel } from "./timeline.js";
import { Touch } from "./touch.js";
import { grouped, quantityOf } from "./units.js";

/**
 * @import { Chart } from "./load.js"
 * @import { Drawn, Panel } from "./lines.js"
 * @typedef {{ place: number, area: DOMRect, left: number, isFinger: boolean }} Pointer
 *   `left`: from the edge of the area
 */

const HEIGHT = 340;
const HEIGHT_OF_MANY = 210;
const HEIGHT_MIN = 120;
const REACH_PX = 16;

/**
 * Return the main way in which a series is drawn.
 * @param {Drawn["answer"]} answer @param {boolean} isLineWanted @returns {Drawn["look"]}
 */
export function lookOf(answer, isLineWanted) {
  if (answer.bars) return "bars";
  return !answer.exists || (answer.kind === "state" && !isLineWanted) ? "timeline" : "line";
}

/**
 * Return the panels. A series with nothing to draw gets none: an empty grid would look like zeros.
 * @param {Omit<Chart, "panels">} chart
 */
export function panelsOf(chart) {
  const { drawn, isStacked } = chart;
  const lines = drawn.filter(
    ({ answer, look, earlier, struck }) =>
      look === "line" && (answer.times_ms.length || answer.opening || earlier?.points.size || struck?.length),
  );
  const timelines = drawn
    .filter(hasTimeline)
    .filter(({ answer, look }) => look === "timeline" || answer.kind !== "state");
  const bars = grouped(stacksOf(drawn, isStacked), ([{ answer }]) => quantityOf(answer)).map((some) =>
    barPanel(some, chart),
  );
  const plots = [...grouped(lines, ({ answer }) => answer.unit).map(linePanel), ...bars];
  return [...plots.map(withStruck).map(withCaveats), ...timelines.map(timelinePanel)];
}

/**
 * @param {{ chart?: Chart, touch: { current: Touch | null }, onSelect: (range: number[]) => void,
 *   onMoved: (shares: number[]) => void, onTap?: (place: [time: number, reach: number]) => void, height?: number }} props
 *   `onSelect`: the mouse chose a range. `onMoved`: fingers did; see touch.js. `onTap`: a click or a finger chose a time.
 *   `height`: that of all plots together.
 */
export function Panels({ chart, touch, onSelect, onMoved, onTap, height, ...attributes }) {
  const { panels = [], range = [0, 1] } = chart ?? {};
  const box = useRef(/** @type {HTMLElement} */ ({}));
  const plots = useRef(/** @type {Plot[]} */ ([]));
  const latest = useLatest({ panels, range });
  const [pointer, setPointer] = useState(/** @type {Pointer | null} */ (null));
  const placeOf = (/** @type {Node} */ target) =>
    plots.current.findIndex(({ box }) => box.parentElement.contains(target));
  const areaOf = (/** @type {Node} */ target) => plots.current[placeOf(target)]?.plot?.over.getBoundingClientRect();

  /** @param {number} x @param {Node} target @param {"move" | "click" | "finger"} how */
  function point(x, target, how) {
    const area = areaOf(target);
    if (!area) return setPointer(null);
    const left = Math.min(Math.max(x - area.left, 0), area.width - 1);
    const pointed = { place: placeOf(target), area, left, isFinger: how === "finger" };
    setPointer(pointed);
    if (how !== "move") onTap?.(timeAt(pointed, latest.current.range));
  }
  /**
   * Move what is drawn already. The readings of the new range come when the fingers are lifted.
   * @param {number[]} shares
   */
  function preview(...shares) {
    setPointer(null);
    const [begin, end] = latest.current.range;
    const range_s = shares.map((share) => (begin + share * (end - begin)) / 1000);
    for (const plot of plots.current) plot.set(plot.data, range_s);
  }
  useLayoutEffect(() => {
    touch.current = new Touch(box.current, {
      area: areaOf,
      onPoint: (/** @type {number} */ x, /** @type {Node} */ target) => point(x, target, "finger"),
      onMove: preview,
      onMoved: (/** @type {number[]} */ ...shares) => onMoved(shares),
    });
  }, []);
  useListener(document, "pointerdown", (/** @type {Event & { target: Node }} */ { target }) => {
    if (!box.current.contains(target)) setPointer(null);
  });

  useLayoutEffect(() => {
    const gutter = { width: 0 };
    const count = panels.filter(({ options }) => !options.height).length;
    const usual = count > 1 ? HEIGHT_OF_MANY : Math.min(HEIGHT, box.current.clientWidth * 0.85);
    const shared = height && height - panels.reduce((sum, { options }) => sum + (options.height ?? 0), 0);
    plots.current = [...box.current.querySelectorAll(".panel > :last-child")].map((element, place) => {
      const { series, options } = panels[place];
      // The plot outlives the panel from which it was made.
      const newest = () => latest.current.panels[place]?.options ?? {};
      return new Plot(element, series, {
        height: shared === undefined ? usual : Math.max(Math.floor(shared / count), HEIGHT_MIN),
        ...options,
        paint: options.paint && ((/** @type {import("uplot")} */ plot) => newest().paint?.(plot)),
        overlay: (/** @type {import("uplot")} */ plot) => newest().overlay?.(plot),
        ticks: options.ticks && ((/** @type {number} */ width) => newest().ticks?.(width)),
        gutter,
        sync: "chart",
        onSelect: (/** @type {number[]} */ ...range_s) => onSelect(range_s.map((each) => each * 1000)),
      });
    });
    return () => {
      setPointer(null);
      for (const plot of plots.current) plot.destroy();
    };
  }, [JSON.stringify(panels.map((each) => each.shape))]);
  useLayoutEffect(() => {
    for (const [place, plot] of plots.current.entries())
      plot.set(panels[place].data, [range[0] / 1000, range[1] / 1000]);
    // The widest axis is known only now.
    if (panels.length > 1) for (const { plot } of plots.current) plot?.redraw(false, true);
  }, [chart]);
  // uPlot follows the mouse by itself.
  useLayoutEffect(() => {
    if (!pointer?.isFinger) return;
    for (const { plot } of plots.current) plot?.setCursor({ left: pointer.left, top: 1 });
    return () => {
      for (const { plot } of plots.current) plot?.setCursor({ left: -10, top: -10 });
    };
  }, [pointer]);

  const onMouse = (/** @type {MouseEvent & { target: Node }} */ { clientX, target, type }) =>
    point(clientX, target, type === "click" ? "click" : "move");
  return html`<div class=${classes("plot", chart && !panels.length && "empty", panels.length === 1 && "single")}
    tabindex="0" role="img" ref=${box} onMouseMove=${onMouse} onClick=${onMouse} onMouseLeave=${() => setPointer(null)}
    ...${attributes}>
    ${panels.map(({ drawn }) => html`<div class="panel">${chart?.drawn.length !== 1 && legendOf(drawn)}<div /></div>`)}
    ${pointer && panels[pointer.place] && html`<${Tip} pointer=${pointer} panels=${panels} range=${range} />`}
  </div>
  ${chart?.earlier && panels.length > 0 && comparedLine(chart.earlier, chart.now)}`;
}

/** @param {NonNullable<Chart["earlier"]>} earlier @param {number} now */
const comparedLine = ({ range, sameEnd }, now) => html`<p class="hint compared">
  <${Dot} colour=${EARLIER} />Compared with ${sameEnd(now) < range[1] && "the same part of "}${spanText(range)}
</p>`;

/** Return the time under a pointer, and how far it reaches. @param {Pointer} pointer @param {number[]} range @returns {[number, number]} */
function timeAt({ area, left }, [begin, end]) {
  const perPixel = (end - begin) / area.width;
  return [begin + left * perPixel, REACH_PX * perPixel];
}

/** @param {Drawn[]} drawn */
const legendOf = (drawn) => html`<div class="legend">
  ${drawn.map(({ answer, colour, look }) => html`<span>${look !== "timeline" && html`<${Dot} colour=${colour} />`}${answer.title}</span>`)}
</div>`;

/** @param {{ pointer: Pointer, panels: Panel[], range: number[] }} props */
function Tip({ pointer, panels, range }) {
  const { place, area, left } = pointer;
  // The panel under the pointer comes first, because the tip begins with its time.
  const ordered = [panels[place], ...panels.filter((each) => each !== panels[place])];
  const found = ordered.flatMap((panel) => panel.readAt(...timeAt(pointer, range)));
  const isAlone = (/** @type {string} */ title) =>
    panels.length === 1 && panels[0].drawn.every(({ answer }) => answer.title === title);
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => {
    const tip = element.current;
    const box = tip?.parentElement?.getBoundingClientRect();
    const top = tip?.parentElement?.querySelectorAll(".u-over")[place]?.getBoundingClientRect().top ?? 0;
    if (!tip || !box) return;
    const wanted = area.left + left - box.left - tip.offsetWidth / 2;
    tip.style.left = `${Math.max(Math.min(wanted, box.width - tip.offsetWidth), 0)}px`;
    // Above the plot, where no finger covers it, but within the window.
    tip.style.top = `${Math.max(top - tip.offsetHeight - 4, 0) - box.top}px`;
  });
  if (!found.length) return null;
  return html`<div class="tip" aria-hidden="true" ref=${element}>
    <div class="muted">${found[0].when}</div>
    ${found.map(
      ({ title, colour, text }) =>
        html`<div><${Dot} colour=${colour} />${!isAlone(title) && `${title} `}<strong><bdi>${text}</bdi></strong></div>`,
    )}
  </div>`;
}
