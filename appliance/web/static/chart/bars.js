// A panel of bars: what the meters of one quantity counted, or the energy of powers, per hour, day or month.

import * as format from "../format.js";
import { cssColour, plainColour } from "../plot.js";
import { billedOf, billOf, billText, sumOf } from "./costs.js";
import { columnOf, grouped, isSold, ofBars } from "./units.js";

/**
 * @import { Drawn, Panel } from "./lines.js"
 * @import { Chart } from "./load.js"
 * @typedef {Drawn<"bars">[]} Stack meters whose bars stand on each other
 */

export const EARLIER = "var(--earlier)";

const TARIFF = /\b(?:(?:low|high|day|night) tariff|tariff? ?\(?\d\)?|t[1-4]\b)/i;
const BAR_SHARE = 0.78;
// The share of a column that a bar takes if an earlier one stands behind it.
const FRONT_SHARE = 0.68;
const STRIPE_PX = 6;
const PALE = 0.45;
const WEEKDAY_BARS_MAX = 8;

const dates = (/** @type {Intl.DateTimeFormatOptions} */ options) => new Intl.DateTimeFormat(undefined, options);
/** @type {Record<string, Intl.DateTimeFormat>} */
const NAMES = {
  hour: dates({ weekday: "short", day: "numeric", month: "short", hour: "numeric", minute: "2-digit" }),
  day: dates({ weekday: "short", day: "numeric", month: "short", year: "numeric" }),
  month: dates({ month: "long", year: "numeric" }),
};
// The pixels that a label needs, its upper line, and the lower line, which is written where it changes.
/** @type {Record<string, [number, Intl.DateTimeFormat, Intl.DateTimeFormat]>} */
const LABELS = {
  weekday: [36, dates({ weekday: "short" }), dates({ day: "numeric" })],
  day: [30, dates({ day: "numeric" }), dates({ month: "short" })],
  month: [36, dates({ month: "short" }), dates({ year: "numeric" })],
};

/** @param {Drawn} drawn @returns {drawn is Drawn<"bars">} */
export const hasBars = (drawn) =>
  Boolean(drawn.answer.bars) && drawn.answer.increase !== null && drawn.answer.energy_kwh !== null;

/** @param {string} per @param {number} begin */
export const barName = (per, begin) => NAMES[per].format(begin);

/** @param {Drawn<"bars">} drawn @param {number} place */
export function barText({ answer }, place) {
  const counted = answer.bars.counted[place];
  if (counted === null) return "no readings";
  const text = format.described(counted, ofBars(answer));
  return answer.bars.after_gap.includes(place) ? `${text}, with the gap before` : text;
}

/**
 * Return the stacks that have something to draw. What is sold stacks apart from the rest, and comes after it.
 * @param {Drawn[]} drawn @param {boolean} isStacked
 */
export function stacksOf(drawn, isStacked) {
  const meters = /** @type {Stack} */ (drawn.filter(({ answer }) => answer.bars));
  const stacks = grouped(meters, (each) => columnOf(each, isStacked)).flatMap((some) =>
    [false, true].map((sells) => some.filter(({ answer }) => isSold(answer) === sells)),
  );
  return stacks.filter((stack) => stack.some((each) => sumOf(each.earlier?.counted ?? []) || hasBars(each)));
}

/**
 * Tell whether meters are known to add up: they are of one sensor, and their names differ only in the tariff. Of others,
 * one may count what is sold, made, or also counted by the next.
 * @param {Stack} stack
 */
export const areTariffs = (stack) =>
  grouped(stack, ({ answer }) =>
    TARIFF.test(answer.title) ? `${answer.sensor}\n${answer.title.replace(TARIFF, "")}` : answer,
  ).length === 1;

/** @param {Stack} stack @param {number} place */
export const sumAt = (stack, place) => sumOf(stack.map(({ answer }) => answer.bars.counted[place]));
/** @param {Stack} stack @param {number} place */
export const earlierAt = (stack, place) => sumOf(stack.map(({ earlier }) => earlier?.counted[place]));

/** Return the name of the sum of a stack. @param {Stack} stack */
export const sumName = ([{ answer }]) => (isSold(answer) ? "Sold" : "Sum");

/**
 * Return the parts of a column's bar, and those of the earlier bar behind it. What is sold hangs below the axis.
 * @param {Stack[]} column @param {number} place
 */
export function partsAt(column, place) {
  /** @param {{ drawn: Drawn<"bars">, amount?: number | null }[]} parts */
  function piled(parts) {
    const ends = { up: 0, down: 0 };
    return parts.flatMap(({ drawn, amount }) => {
      if (!amount) return [];
      const height = isSold(drawn.answer) ? -amount : amount;
      const side = height > 0 ? "up" : "down";
      const from = ends[side];
      ends[side] += height;
      return { drawn, from, to: ends[side] };
    });
  }
  return {
    own: piled(column.flat().map((drawn) => ({ drawn, amount: drawn.answer.bars.counted[place] }))),
    earlier: piled(column.map((stack) => ({ drawn: stack[0], amount: earlierAt(stack, place) }))),
  };
}

/** @param {Stack[]} stacks of one quantity @param {Omit<Chart, "panels">} chart @returns {Panel} */
export function barPanel(stacks, { per, now, earlier, isStacked }) {
  const columns = grouped(stacks, ([first]) => columnOf(first, isStacked));
  const drawn = stacks.flat();
  const { unit } = ofBars(drawn[0].answer);
  const edges = drawn[0].answer.bars.edges_ms;
  const middles = edges.slice(1).map((end, place) => (edges[place] + end) / 2000);
  // The plot needs only the highest and the lowest end of each bar, for its axis.
  const limits = [Math.max, Math.min];
  const parts = middles.map((_, place) => columns.flatMap((column) => Object.values(partsAt(column, place)).flat()));
  const ends = limits.map((limit) => parts.map((some) => limit(0, ...some.map(({ to }) => to))));
  /** @param {Stack} stack @param {number} place */
  function rowsOf(stack, place) {
    const rows = stack.map((each) => ({ title: each.answer.title, colour: each.colour, text: barText(each, place) }));
    if (stack.length > 1)
      rows.push({ title: sumName(stack), colour: "", text: format.described(sumAt(stack, place), { unit }) });
    if (earlier)
      rows.push({ title: "Earlier", colour: EARLIER, text: format.described(earlierAt(stack, place), { unit }) });
    return rows;
  }
  return {
    drawn,
    shape: ["bars", per, unit],
    series: limits.map(() => ({ colour: EARLIER, points: false })),
    options: {
      fromZero: true,
      format: (/** @type {number[]} */ ...[value, digits, most]) => format.scaled(value, { unit }, digits, most),
      paint: (plot) => columns.map((column, number) => paint(plot, column, number, columns.length, now)),
      ticks: per === "hour" ? undefined : (width) => ticksOf(middles, per, width),
    },
    data: [middles, ...ends],
    readAt(time) {
      const place = edges.findLastIndex((edge) => edge <= time);
      if (place < 0 || place >= middles.length) return [];
      const when = barName(per, edges[place]) + (edges[place] <= now && now < edges[place + 1] ? ", so far" : "");
      const costs = billedOf(drawn, isStacked)
        .map(({ name, answers }) => ({ title: name, colour: "", text: billText(billOf(answers, now, place)) }))
        .filter(({ text }) => text);
      const rows = [...stacks.flatMap((stack) => rowsOf(stack, place)), ...costs];
      return rows.map((row) => ({ when, ...row }));
    },
  };
}

/**
 * Paint a column beside the others, with the earlier period behind it. The running bar is striped.
 * @param {import("uplot")} plot @param {Stack[]} column @param {number} number @param {number} columnCount
 * @param {number} now
 */
function paint({ ctx, valToPos }, column, number, columnCount, now) {
  const [[first]] = column;
  const edges = first.answer.bars.edges_ms;
  for (let place = 0; place < edges.length - 1; place += 1) {
    const [left, right] = [edges[place], edges[place + 1]].map((edge) => valToPos(edge / 1000, "x", true));
    const whole = ((right - left) * BAR_SHARE) / columnCount;
    const width = Math.max(first.earlier ? whole * FRONT_SHARE : whole, 1);
    const behind = left + ((right - left) * (1 - BAR_SHARE)) / 2 + number * whole;
    /** @param {number} x @param {{ from: number, to: number }} part @param {string} colour */
    function fill(x, { from, to }, colour) {
      const [foot, head] = [from, to].map((value) => valToPos(value, "y", true));
      const height = Math.max(Math.abs(foot - head), devicePixelRatio);
      const top = to > from ? foot - height : foot;
      ctx.fillStyle = plainColour(colour);
      ctx.fillRect(x, top, width, height);
      if (edges[place] <= now && now < edges[place + 1]) stripe(ctx, x, top, width, height);
    }
    ctx.globalAlpha = 1;
    const { own, earlier } = partsAt(column, place);
    for (const part of earlier) fill(behind, part, EARLIER);
    for (const part of own) {
      ctx.globalAlpha = part.drawn.answer.bars.after_gap.includes(place) ? PALE : 1;
      fill(behind + whole - width, part, part.drawn.colour);
    }
  }
}

/** @param {CanvasRenderingContext2D} ctx @param {number} x @param {number} top @param {number} width @param {number} height */
function stripe(ctx, x, top, width, height) {
  ctx.save();
  ctx.beginPath();
  ctx.rect(x, top, width, height);
  ctx.clip();
  ctx.beginPath();
  for (let y = top; y < top + height + width; y += STRIPE_PX * devicePixelRatio) {
    ctx.moveTo(x, y);
    ctx.lineTo(x + width, y - width);
  }
  ctx.strokeStyle = cssColour("--card");
  ctx.lineWidth = 1.5 * devicePixelRatio;
  ctx.stroke();
  ctx.restore();
}

/** Return labels for the middles of the bars. @param {number[]} middles @param {string} per @param {number} width */
function ticksOf(middles, per, width) {
  const [needed, above, below] = LABELS[per === "day" && middles.length <= WEEKDAY_BARS_MAX ? "weekday" : per];
  const every = Math.ceil((middles.length * needed) / (width * 0.8));
  let before = "";
  return middles
    .filter((_, place) => place % every === 0)
    .map((time) => {
      const under = below.format(time * 1000);
      const label = above.format(time * 1000) + (under === before ? "" : `\n${under}`);
      before = under;
      return [time, label];
    });
}
