// The controls of a chart that choose its span, and how it shows its series.

import { localTime } from "./caption.js";
import { isPower } from "./units.js";
import { FormDialog, openDialog } from "../ui/dialogs.js";
import { Field, useForm } from "../ui/forms.js";
import { html, useRef } from "../ui/preact.js";
import { areTooMany, PERIODS, SPAN_OF_BARS, SPANS } from "./spans.js";
import { typedRange } from "./typed-range.js";

/**
 * @import { Drawn } from "./lines.js"
 * @typedef {{ view: import("./view.js").View, change: (alter: () => void) => void }} ViewProps
 * @typedef {{ currentTarget: HTMLInputElement }} Change
 */

const DAY_MS = 86400e3;

/** @param {(string | number)[]} choice */
const option = ([label, value]) => html`<option value=${value}>${label}</option>`;

/** Return the day of a time as a date field has it. @param {number} time */
const dayOf = (time) => localTime(time).slice(0, 10);

/** @param {ViewProps} props */
function RangeForm({ view, change }) {
  const [begin, end] = view.range();
  const hasTimes = view.isTyped || (end - begin < DAY_MS && !view.period && !view.isLive);
  /** @param {number} time */
  const clockOf = (time) => (hasTimes ? localTime(time).slice(11, 19).replace("00:00:00", "") : "");
  const until = clockOf(end + 999);
  const form = useForm({ first: dayOf(begin), since: clockOf(begin), last: dayOf(until ? end + 999 : end - 1), until });
  function show() {
    const [from, to] = typedRange(form.values);
    change(() => view.showTyped(from, to));
  }
  return html`<${FormDialog} title="Choose a range" form=${form} onSubmit=${show} submit="Show">
    <${Field} name="first" label="First day" type="date" min="1900-01-01" max="2099-12-31" required />
    <${Field} name="since" label="From" placeholder="00:00:00" />
    <${Field} name="last" label="Last day" type="date" min="1900-01-01" max="2099-12-31" required />
    <${Field} name="until" label="Until" placeholder="24:00:00" hint="Leave the times empty for whole days." />
  <//>`;
}

/** @param {ViewProps & { onAll: () => void }} props */
export function SpanBar({ view, change, onAll }) {
  const date = useRef(null);
  /** @param {string} choice milliseconds, a period of the calendar, "days" or "all" */
  function choose(choice) {
    if (choice === "all") return onAll();
    // The list must show its old choice again if the form is cancelled.
    if (choice === "days")
      return openDialog(html`<${RangeForm} view=${view} change=${change} />`).then(() => change(() => {}));
    if (view.wantsBars) view.look = "";
    change(() => (Number(choice) ? view.follow(Number(choice)) : view.showPeriod(choice)));
  }
  /** Show the day, or the week, month or year around it where one is shown. @param {Change} event */
  function showDate({ currentTarget: { value, validity } }) {
    const time = new Date(`${value}T00:00`).getTime();
    if (value && validity.valid) change(() => view.showPeriod(view.period || "day", time));
  }
  const chosen = view.period || (view.isLive && SPANS.some(([, span]) => span === view.span) ? view.span : "");
  // A refresh must not overwrite a date that is half typed.
  const dateValue =
    document.activeElement === date.current
      ? undefined
      : dayOf(view.end - (view.period || view.isTyped ? view.span : 1));
  /** @param {string} sign @param {string} label @param {() => void} alter */
  const step = (sign, label, alter) =>
    html`<button type="button" aria-label=${label} onClick=${() => change(alter)}>${sign}</button>`;
  return html`<div class="bar span-bar" role="group" aria-label="Span">
    <select aria-label="Span" value=${String(chosen)}
      onChange=${(/** @type {Change} */ event) => choose(event.currentTarget.value)}>
      <option value="" disabled>Span</option>
      <optgroup label="Up to now">${SPANS.map(option)}</optgroup>
      <optgroup label="Calendar">${PERIODS.map(option)}<option value="days">From … to …</option></optgroup>
      <option value="all">All</option>
    </select>
    <input type="date" min="1900-01-01" max="2099-12-31" aria-label="Date shown" ref=${date} value=${dateValue}
      onChange=${showDate} />
    <button type="button" class="wide" aria-pressed=${view.isLive}
      onClick=${() => change(() => (view.isLive ? view.stop() : view.follow()))}>Live</button>
    <span class="joined">
      ${step("←", "Earlier", () => view.pan(-0.5))}
      ${step("→", "Later", () => view.pan(0.5))}
    </span>
    <span class="joined zoom">
      ${step("+", "Zoom in", () => view.zoom(0.5))}
      ${step("−", "Zoom out", () => view.zoom(2))}
    </span>
  </div>`;
}

/** Offer to show meters and states as lines too, and a power as bars of its energy. @param {ViewProps & { drawn: Drawn[] }} props */
export function LookList({ drawn, view, change }) {
  const hasMeter = drawn.some(({ answer }) => answer.kind === "meter");
  const hasPower = drawn.some(({ answer }) => isPower(answer));
  const hasState = drawn.some(({ answer }) => answer.kind === "state" && answer.exists);
  const offersRms = drawn.some(({ answer }) => answer.kind === "measurement" && answer.exists && !isPower(answer));
  if (!hasMeter && !hasPower && !hasState && !offersRms) return null;
  const widths = Object.keys(SPAN_OF_BARS).map((per) => [`${hasMeter ? "Per" : "kWh per"} ${per}`, per]);
  const usual = [...(hasState && !hasMeter ? [["Timeline", ""]] : []), ...(hasMeter || hasPower ? widths : [])];
  const plain = hasState && view.look !== "line" ? "" : "line";
  const look = hasMeter || (hasPower && view.wantsBars) ? view.per || "line" : plain;
  const show = (/** @type {Change} */ event) => change(() => view.showAs(event.currentTarget.value));
  const isUnfit = (/** @type {string} */ per) =>
    view.isTyped && Object.hasOwn(SPAN_OF_BARS, per) && areTooMany(view.span, per);
  const options = [...usual, ["Line", "line"], ...(offersRms ? [["RMS", "rms"]] : [])].map(
    ([label, value]) => html`<option value=${value} disabled=${isUnfit(value)}>${label}</option>`,
  );
  const chosen = offersRms && view.look === "rms" ? "rms" : look;
  return html`<select aria-label="Show as" value=${chosen} onChange=${show}>${options}</select>`;
}
