// The sheet in which the owner marks readings, says what is wrong with them, sees the result, and saves.

import { get, millisecondsOf } from "../../call.js";
import { distinct } from "../../digits.js";
import * as format from "../../format.js";
import { Dialog, openDialog, useClose } from "../../ui/dialogs.js";
import { Form, sentence, useForm } from "../../ui/forms.js";
import { useAnswer } from "../../ui/hooks.js";
import { ErrorLine, toast } from "../../ui/parts.js";
import { html, useRef, useState } from "../../ui/preact.js";
import { spanText } from "../caption.js";
import { barRange, fittingBars } from "../spans.js";
import { probeRange } from "./probe.js";
import { saver } from "./saving.js";
import { SmallPlot, spanOf } from "./small-plot.js";
import { BLANK, choicesFor, pointMark, WishFields, wishOf } from "./wish.js";
import { readingDigits, sentenceOf, whenOf } from "./words.js";

/**
 * @import { ChartAnswer, ListedSeries, ProtoInput } from "#api"
 * @import { Drawn } from "../lines.js"
 * @import { Mark } from "./wish.js"
 * @typedef {{ drawn: Drawn, chart: { range: number[], per: string }, span?: number[],
 *   values?: Partial<typeof BLANK> }} Props `span`: it is marked at first. `values`: the first ones of the form
 */

const ZOOM_FACTOR = 8;
const SPAN_MS_MIN = 10;
const SPAN_MS_MAX = 1e12;
const TYPING_MS = 200;

/** @param {Props} props */
export const correct = (props) => openDialog(html`<${Sheet} ...${props} />`);

const nanoOf = (/** @type {number} */ time_ms) => BigInt(Math.round(time_ms)) * 1_000_000n;
const rangeOf = (/** @type {Mark} */ { start, end }) => [start, end].map((time) => millisecondsOf(`${time}`));

/** Return the statistic by which a correction is judged. @param {ChartAnswer} answer */
function statisticOf(answer) {
  if (answer.kind === "meter") return `total ${format.described(answer.increase, answer)}`;
  const values = [answer.values, answer.min, answer.max].flat().filter((value) => typeof value === "number");
  if (!values.length || answer.timeline) return "";
  return [Math.min(...values), Math.max(...values)]
    .map((value) => distinct(value, answer, { among: values }))
    .join(" to ");
}

/** @param {Props} props */
function Sheet({ drawn, chart, span, values }) {
  const { sensor, metric, title } = drawn.answer;
  const name = { sensor, metric };
  const close = useClose();
  const form = useForm({ ...BLANK, ...values });
  const [mark, setMark] = useState(
    /** @type {Mark | undefined} */ (span && { start: nanoOf(span[0]), end: nanoOf(span[1]) }),
  );
  const [old, setOld] = useState(/** @type {ListedSeries | undefined} */ (undefined));
  const [wanted, setWanted] = useState(chart.range);
  const hasBars = drawn.look === "bars" && drawn.answer.kind === "meter";
  const per = hasBars ? fittingBars(wanted[1] - wanted[0], wanted === chart.range ? chart.per : "") : "";
  const range = per ? barRange(per, /** @type {[number, number]} */ (wanted), false) : wanted;
  const asked = spanOf(name, range, per);
  const now = useAnswer(async () => ({ answer: await get("/api/v1/chart", asked), range, per }), [asked]);
  // The chart may show the series in the unit of another one.
  const answer = now.answer?.answer ?? drawn.answer;

  const wish = wishOf(form.values, answer, mark, old);
  /** @param {ProtoInput.Correction} tried */
  async function preview(tried) {
    const found = await get("/api/v1/preview", { ...asked, correction: JSON.stringify(tried) });
    return { answer: found.chart, corrections: found.corrections, warning: found.warning, range, per };
  }
  const after = useAnswer(async () => wish && preview(wish), [wish, asked], { after_ms: TYPING_MS });
  const result = (wish && !after.error && after.answer) || undefined;

  const markCount = useRef(0);
  /** @param {number[]} span @param {boolean} isPoint */
  async function onMark(span, isPoint) {
    const mine = ++markCount.current;
    try {
      const found = isPoint ? await get("/api/v1/mark", spanOf(name, span)) : undefined;
      if (mine !== markCount.current) return;
      // Texts and roll-ups have no reading to find.
      const [start, end] = span.map(nanoOf);
      setMark(found?.readings.length ? pointMark(found.readings, found.place) : { start, end });
    } catch (failure) {
      toast(/** @type {Error} */ (failure).message, "bad");
    }
  }

  /** @param {number} factor */
  function zoom(factor) {
    const [begin, end] = mark && factor < 1 ? rangeOf(mark) : range;
    const least = factor < 1 && mark ? 1.5 * (end - begin) : 0;
    const half = Math.min(Math.max((range[1] - range[0]) * factor, least, SPAN_MS_MIN), SPAN_MS_MAX) / 2;
    setWanted([(begin + end) / 2 - half, (begin + end) / 2 + half]);
  }

  /** @param {string} kind */
  function choose(kind) {
    const scope = kind !== "KIND_CONVERT" || !mark ? "all" : mark.readings ? "before" : "marked";
    const limits = probeRange(answer, mark?.readings?.[mark.place ?? 0].value);
    form.set({ kind, scope, scale: { "°C": "2", "°F": "3" }[answer.unit] ?? "0", ...limits });
    if (kind === "KIND_NEW_METER" && mark && !mark.readings) onMark(rangeOf(mark), true);
  }

  /** @param {ListedSeries} row */
  function onOld(row) {
    setOld(row);
    setWanted([Math.min(range[0], row.first_time_ms), range[1]]);
  }

  const [saveAll] = useState(saver);
  async function save() {
    if (!wish) throw new Error("Say first how the readings are to be corrected.");
    let corrections, warning;
    try {
      ({ corrections, warning } = result && after.isCurrent ? result : await preview(wish));
    } catch (failure) {
      // The sheet shows the refusal of its preview already.
      if (failure instanceof Error && failure.message === refusal?.message) return;
      throw failure;
    }
    try {
      await saveAll(corrections);
    } catch (failure) {
      // It may have been saved all the same, which the chart then shows.
      now.reload();
      throw failure;
    } finally {
      document.dispatchEvent(new Event("corrections"));
    }
    if (warning) toast(`Corrected, but ${warning}.`, "bad");
    else toast("Corrected. You can undo it below the chart.");
    close(true);
  }

  const choices = choicesFor(answer, mark);
  const chosen = choices.find(({ kind }) => kind === form.values.kind);
  const buttons = choices.map(
    ({ kind, words, needsMark }) =>
      html`<button type="button" key=${kind} disabled=${needsMark && !mark} onClick=${() => choose(kind)}>${words}</button>`,
  );
  const refusal = /** @type {(Error & { description?: string }) | undefined} */ (wish ? after.error : undefined);
  const fields = html`<${Form} form=${form} onSubmit=${save}
    buttons=${html`<button type="button" onClick=${() => form.set({ kind: "" })}>Something else</button>`}>
    <h3>${chosen?.words}</h3>
    <${ErrorLine} error=${result?.warning ? sentence(result.warning) : undefined} />
    <${WishFields} values=${form.values} answer=${answer} mark=${mark} old=${old} onOld=${onOld} />
    <${ErrorLine} error=${refusal && sentence(refusal.description || refusal.message)} />
    <div class="after" hidden=${!result} aria-busy=${!after.isCurrent}>
      <p role="status"><strong>After</strong> ${result && statisticOf(result.answer)}</p>
      <${SmallPlot} shown=${result} colour="var(--good)" label="The chart after the correction" />
      ${result?.corrections.map((correction) => html`<p class="hint">${sentenceOf(correction, name)}</p>`)}
    </div>
  <//>`;
  return html`<${Dialog} title=${`Correct ${title}`}>
    <div class="correcting">
      <div class="now">
        <p><strong>Now</strong> ${now.answer && statisticOf(answer)}<small>${spanText(range)}</small></p>
        <button type="button" aria-label="Zoom out" onClick=${() => zoom(ZOOM_FACTOR)}>−</button>
        <button type="button" aria-label="Zoom in at the mark" onClick=${() => zoom(1 / ZOOM_FACTOR)}>+</button>
      </div>
      <${SmallPlot} shown=${now.answer} colour=${drawn.colour} mark=${mark && rangeOf(mark)} onMark=${onMark}
        label="The chart as it is. Enter marks the reading that stands out most." />
      <${ErrorLine} error=${now.error} />
      <${MarkLine} mark=${mark} answer=${answer} onChange=${setMark} />
      ${chosen ? fields : html`<div class="choices" role="group" aria-label="What is wrong">${buttons}</div>`}
    </div>
  <//>`;
}

/** Show the mark, and move it: a point by one reading, a span by its times. @param {{ mark?: Mark, answer: ChartAnswer, onChange: (mark: Mark) => void }} props */
function MarkLine({ mark, answer, onChange }) {
  if (!mark) return html`<p class="marked muted">Tap a reading, or drag across a span.</p>`;
  const { readings, place = 0 } = mark;
  if (readings) {
    const step = (/** @type {number} */ by, /** @type {string} */ label, /** @type {string} */ sign) =>
      html`<button type="button" aria-label=${label} disabled=${!readings[place + by]} hidden=${readings.length === 1}
        onClick=${() => onChange(pointMark(readings, place + by))}>${sign}</button>`;
    return html`<div class="marked">
      ${step(-1, "Mark the reading before", "‹")}
      <p role="status"><strong>${format.described(readings[place].value, answer, readingDigits(answer))}</strong> at ${whenOf(mark.start)}</p>
      ${step(1, "Mark the next reading", "›")}
    </div>`;
  }
  /** @param {"start" | "end"} edge @param {string} label */
  function field(edge, label) {
    const time = millisecondsOf(`${mark?.[edge]}`);
    const local = new Date(time - new Date(time).getTimezoneOffset() * 60e3).toISOString().slice(0, 16);
    /** @param {{ currentTarget: HTMLInputElement }} event */
    function set({ currentTarget }) {
      const typed = new Date(currentTarget.value).getTime();
      if (mark && typed > 0) onChange({ ...mark, [edge]: nanoOf(typed) });
    }
    return html`<label>${label}<input type="datetime-local" value=${local} onChange=${set} /></label>`;
  }
  return html`<div class="marked span">${field("start", "From")}${field("end", "Until")}</div>`;
}
