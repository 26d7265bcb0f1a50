// What a chart shows, as a CSV file for a spreadsheet: local times, and a column for each series with its unit.

import { lineDigits } from "../digits.js";
import { download } from "../ui/parts.js";
import { earlierAt, stacksOf, sumAt, sumName } from "./bars.js";
import { localTime, spanText, ZONE } from "./caption.js";
import { caveatsIn, verdictOf } from "./caveats.js";
import { billedOf, billOf, sumOf } from "./costs.js";
import { hasTimeline, statesOf } from "./timeline.js";
import { ofBars } from "./units.js";

/**
 * @import { Drawn } from "./lines.js"
 * @import { Chart } from "./load.js"
 * @typedef {number | bigint | string | null | undefined} Cell
 * @typedef {{ name: string, times: number[], cells: Cell[] }} Column
 */

// Where numbers have a decimal comma, spreadsheets expect semicolons.
const HAS_COMMA = new Intl.NumberFormat().formatToParts(0.5).some(({ value }) => value === ",");
// As util/spreadsheet_text.py.
const FORMULA = /^'*[=+\-@\t\r＝＋－＠]/;
// Beyond these digits, a sum has only the errors of binary fractions.
const DIGITS = 10;
// A line that moves only in its last digits gets so many more than the page shows.
const RANGE_DIGITS_MORE = 2;
const NAME_LETTERS_MAX = 60;

/** @param {string} name @param {string} unit */
const withUnit = (name, unit) => (unit ? `${name} (${unit})` : name);
/** @param {number | null | undefined} amount */
const rounded = (amount, digits = DIGITS) => amount && Number(amount.toPrecision(digits));

/** @param {Cell} cell */
function cellText(cell) {
  if (typeof cell !== "string") return `${cell ?? ""}`.replace(".", HAS_COMMA ? "," : ".");
  return cell && `"${FORMULA.test(cell) ? "'" : ""}${cell.replaceAll('"', '""')}"`;
}

/**
 * Return the words for a bar within which the readings begin or end, or "".
 * @param {Drawn["answer"]} answer @param {number} begin @param {number} end @param {number} now
 */
function coveredPart({ covered_ms }, begin, end, now) {
  const [since, until] = (covered_ms ?? []).map((time) => Math.min(Math.max(time, begin), end));
  return since < until && (since > begin || (until < end && end <= now)) ? `covers ${spanText([since, until])}` : "";
}

/** @param {Chart} chart @returns {Generator<Column>} */
function* barColumns(chart) {
  const { drawn, isStacked, earlier, now } = chart;
  const edges = drawn.find(({ answer }) => answer.bars)?.answer.bars?.edges_ms;
  if (!edges) return;
  const times = edges.slice(0, -1).filter((begin) => begin <= now);
  /** @param {string} name @param {string} unit @param {(place: number) => number | null | undefined} amountAt */
  const column = (name, unit, amountAt) => ({
    name: withUnit(name, unit),
    times,
    cells: times.map((_, place) => rounded(amountAt(place))),
  });
  for (const stack of stacksOf(drawn, isStacked)) {
    const { unit } = ofBars(stack[0].answer);
    for (const series of stack) yield column(series.answer.title, unit, (place) => series.answer.bars.counted[place]);
    if (stack.length > 1) yield column(sumName(stack), unit, (place) => sumAt(stack, place));
    if (!earlier) continue;
    const name = `${stack.length > 1 ? sumName(stack) : stack[0].answer.title}, ${spanText(earlier.range)}`;
    const bars = stack.map((series) => series.earlier?.same.bars);
    const own = (bars.find(Boolean)?.edges_ms.slice(0, -1) ?? []).map((time, place) => [
      time,
      sumOf(bars.map((earlierBars) => earlierBars?.counted[place])),
    ]);
    yield withLackingDays(
      column(name, unit, (place) => earlierAt(stack, place)),
      own,
      earlier.later,
    );
  }
  const answers = drawn.map(({ answer }) => answer);
  yield* costColumns(
    drawn.filter(({ answer }) => answer.bars),
    chart,
    times,
  );
  const notes = times.map((begin, place) => {
    const caveats = answers.flatMap((answer) => {
      const verdict =
        answer.bars &&
        (verdictOf(caveatsIn(answer, begin, edges[place + 1])) || coveredPart(answer, begin, edges[place + 1], now));
      return verdict ? `${answer.title}: ${verdict}` : [];
    });
    return [...caveats, ...(now < edges[place + 1] ? ["so far"] : [])].join("; ");
  });
  if (notes.some(Boolean)) yield { name: "Note", times, cells: notes };
}

/**
 * Yield the columns of each bill. One that several meters share also has what the use of each has cost.
 * @param {Drawn[]} drawn @param {Chart} chart @param {number[]} times of the bars @returns {Generator<Column>}
 */
function* costColumns(drawn, { isStacked, now }, times, suffix = "") {
  /** @param {string} name @param {string} unit @param {(number | null)[]} amounts */
  const column = (name, unit, amounts) => ({
    name: withUnit(name + suffix, unit),
    times,
    cells: times.map((_, place) => rounded(amounts[place])),
  });
  for (const { title, name, answers } of billedOf(drawn, isStacked)) {
    const priced = answers.flatMap(({ title, costs }) => (costs ? { title, ...costs } : []));
    for (const own of priced.length > 1 ? priced : [])
      yield column(`${own.title}: cost of the use`, own.currency, own.priced);
    const bills = times.map((_, place) => billOf(answers, now, place));
    const { costs, unpriced } = billOf(answers, now);
    for (const [at, { currency }] of costs.entries())
      yield column(
        name,
        currency,
        bills.map((bill) => bill.costs[at].amount),
      );
    const rest = title ? `${title}: unpriced` : "Unpriced";
    for (const [at, { unit, amount }] of unpriced.entries())
      if (amount)
        yield column(
          rest,
          unit,
          bills.map((bill) => bill.unpriced[at].amount),
        );
  }
}

/** Yield the cost of each meter that is drawn as a line, in the row of the span's start. @param {Chart} chart */
function* lineCostColumns(chart) {
  const lines = chart.drawn.filter(({ answer }) => answer.costs && !answer.bars);
  if (lines.length) yield* costColumns(lines, chart, [chart.range[0]], `, ${spanText(chart.range, true)}`);
}

/**
 * Add the days that only the earlier period has, such as the end of January beside February, under their own dates.
 * @param {Column} column @param {(number | null)[][]} own the times and values of that period
 * @param {(time: number) => number | null} later @returns {Column}
 */
function withLackingDays({ name, times, cells }, own, later, digits = DIGITS) {
  const lacking = own.filter(([time]) => later(Number(time)) === null);
  return {
    name,
    times: [...times, ...lacking.map(([time]) => Number(time))],
    cells: [...cells, ...lacking.map(([, value]) => rounded(value, digits))],
  };
}

/** @param {Drawn} drawn @param {Chart} chart @returns {Generator<Column>} */
function* ownColumns(drawn, chart) {
  const { answer, look, earlier } = drawn;
  const digits = Math.max(lineDigits(answer) + RANGE_DIGITS_MORE, DIGITS);
  const round = (/** @type {number | null} */ value) => rounded(value, digits);
  if (look === "line") {
    const values = answer.step_ms ? answer.mean?.map(round) : (answer.exact?.values?.map(BigInt) ?? answer.values);
    const words = [answer.title, answer.step_ms && "mean", verdictOf(answer.caveats)];
    const name = withUnit(words.filter(Boolean).join(", "), answer.unit);
    yield { name, times: [...answer.times_ms], cells: values ?? [] };
  }
  if (look === "line" && answer.step_ms) {
    const { title, unit, times_ms, exact, min = [], max = [] } = answer;
    const times = [...times_ms];
    yield { name: withUnit(`${title}, minimum`, unit), times, cells: exact?.min?.map(BigInt) ?? min };
    yield { name: withUnit(`${title}, maximum`, unit), times, cells: exact?.max?.map(BigInt) ?? max };
    if (answer.rms) yield { name: withUnit(`${title}, RMS`, unit), times, cells: answer.rms.map(round) };
    const caveats = [...(answer.line_caveats ?? []), ...(answer.edge_caveats ?? [])];
    const notes = times.map((time, place) =>
      verdictOf(caveatsIn({ ...answer, caveats }, time, Math.min(time + answer.step_ms, times[place + 1] ?? Infinity))),
    );
    if (notes.some(Boolean)) yield { name: `${title}, note`, times, cells: notes };
  }
  if (look === "line" && earlier && chart.earlier) {
    const { times_ms, rms, mean, values } = earlier.same;
    const name = withUnit(`${answer.title}, ${rms ? "RMS, " : ""}${spanText(chart.earlier.range)}`, answer.unit);
    const own = times_ms.map((time, place) => [time, (rms ?? mean ?? values ?? [])[place]]);
    const column = { name, times: [...earlier.points.keys()], cells: [...earlier.points.values()].map(round) };
    yield withLackingDays(column, own, chart.earlier.later, digits);
  }
  if (hasTimeline(drawn) && (look === "timeline" || answer.kind !== "state")) {
    const { begins_ms, states, counts } = drawn.answer.timeline.stretches;
    const labels = statesOf(drawn);
    yield {
      name: answer.title,
      times: begins_ms,
      cells: states.map((state, place) => labels[state].label + (counts[place] > 1 ? " at times" : "")),
    };
  }
}

/** @param {Chart} chart */
export function spreadsheetOf(chart) {
  const columns = [
    ...chart.drawn.flatMap((series) => [...ownColumns(series, chart)]),
    ...lineCostColumns(chart),
    ...barColumns(chart),
  ];
  const cells = columns.map(({ times, cells }) => new Map(times.map((time, place) => [time, cells[place]])));
  const times = [...new Set(columns.flatMap((column) => column.times))].sort((a, b) => a - b);
  const texts = times.map(localTime);
  const needless = [" 00:00:00.000", ":00.000", ".000"].find((end) => texts.every((text) => text.endsWith(end))) ?? "";
  const rows = [
    [withUnit("Time", ZONE), ...columns.map(({ name }) => name)].map(cellText),
    ...times.map((time, place) => [
      texts[place].slice(0, texts[place].length - needless.length),
      ...cells.map((column) => cellText(column.get(time))),
    ]),
  ];
  return rows.map((row) => `${row.join(HAS_COMMA ? ";" : ",")}\r\n`).join("");
}

/** @param {Chart} chart @param {string} [name] of the view */
export function downloadSpreadsheet(chart, name = chart.drawn.map(({ answer }) => answer.title).join(", ")) {
  // Without this mark, Excel does not read UTF-8.
  const address = URL.createObjectURL(new Blob(["\ufeff", spreadsheetOf(chart)], { type: "text/csv" }));
  const plain = [...name.replace(/[/\\:*?"<>|\p{C}]/gu, "-")].slice(0, NAME_LETTERS_MAX).join("");
  download(address, `${plain} ${localTime(chart.range[0]).slice(0, 10)}.csv`);
  setTimeout(() => URL.revokeObjectURL(address), 60e3);
}
