// @partly-typed
// The part of time that a chart shows, how it shows meters and states, and with what it compares.
// It lives in the page's address.

import { distanceOf, moved } from "./earlier.js";
import { barRange, fittingBars, PERIODS, periodAt, SPAN_OF_BARS } from "./spans.js";

const SPAN_MS_MIN = 10;
const SPAN_MS_MAX = 3e12;
const MONTH_MS_MIN = 27 * 86400e3;
const PERIODS_BACK_MAX = 100;

export class View {
  // now: returns the node's time.
  constructor(parameters, now) {
    this.now = now;
    this.span = Math.min(Math.max(Number(parameters.get("span")) || 0, 0), SPAN_MS_MAX);
    // 0: the chart follows the present.
    this.end_ms = Number(parameters.get("end")) || 0;
    this.period = "";
    this.hasMeter = false;
    // "line", "rms", "hour", "day", "month", or "" for the usual.
    this.look = parameters.get("as") ?? "";
    // "previous", "year", or "" for no comparison.
    this.compare = ["previous", "year"].find((choice) => choice === parameters.get("vs")) ?? "";
    // null: only the tariffs of one meter are added.
    this.isStacked = parameters.has("stack") ? parameters.get("stack") !== "0" : null;
    // The owner typed the begin and the end, which bars must not widen.
    this.isTyped = parameters.has("days") && !this.isLive;
    // The period is always so many before today's. null: it stays where it is.
    this.back = null;
    const period = parameters.get("period");
    if (!PERIODS.some(([, name]) => name === period)) return;
    this.showPeriod(period, this.end_ms ? this.end_ms - 1 : now());
    if (/^\d+$/.test(parameters.get("back"))) this.back = Math.min(Number(parameters.get("back")), PERIODS_BACK_MAX);
    this.keepUp();
  }

  writeTo(parameters) {
    if (this.period) parameters.set("period", this.period);
    else parameters.set("span", Math.round(this.span));
    if (this.back !== null) parameters.set("back", this.back);
    else if (!this.isLive) parameters.set("end", Math.round(this.end_ms));
    if (this.look) parameters.set("as", this.look);
    if (this.compare) parameters.set("vs", this.compare);
    if (this.isStacked !== null) parameters.set("stack", Number(this.isStacked));
    if (this.isTyped) parameters.set("days", 1);
  }

  // Returns the period that lies so many before today's.
  periodBack(count) {
    let range = periodAt(this.period, this.now());
    for (let step = 0; step < count; step += 1) range = periodAt(this.period, range[0] - 1);
    return range;
  }

  // Returns how many periods the shown one lies before today's.
  periodsBack() {
    let count = 0;
    while (count < PERIODS_BACK_MAX && this.periodBack(count)[1] > this.end_ms) count += 1;
    return count;
  }

  // Moves on when a new day has begun.
  keepUp() {
    if (this.back === null) return;
    const [begin, end] = this.periodBack(this.back);
    Object.assign(this, { span: end - begin, end_ms: end });
  }

  get isLive() {
    return !this.end_ms;
  }

  get isGrowing() {
    return this.isLive || this.back !== null || this.end_ms > this.now();
  }

  get end() {
    return this.end_ms || this.now();
  }

  // The width of a meter's bars, or "" for a line.
  get per() {
    return this.look === "line" ? "" : fittingBars(this.span, this.look, this.isTyped);
  }

  // Whether bars were chosen. Only then is a power drawn as bars of its energy.
  get wantsBars() {
    return Object.hasOwn(SPAN_OF_BARS, this.look);
  }

  // Returns begin and end in ms. With bars, they are those of whole bars.
  range() {
    const range = [this.end - this.span, this.end];
    return this.hasMeter && this.per && !this.isTyped ? barRange(this.per, range, this.isLive) : range;
  }

  show(begin, end) {
    this.span = Math.min(Math.max(end - begin, SPAN_MS_MIN), SPAN_MS_MAX);
    this.end_ms = end || 1;
    this.back = null;
    this.period = "";
    this.isTyped = false;
  }

  showTyped(begin, end) {
    this.show(begin, end);
    this.isTyped = true;
  }

  showPeriod(period, time = Math.min(this.end - 1, this.now())) {
    this.show(...periodAt(period, time));
    this.period = period;
  }

  showAll(first, last) {
    const margin = Math.max((last - first) * 0.01, 1000);
    this.show(first - margin, last + margin);
  }

  follow(span = this.span) {
    Object.assign(this, { span, end_ms: 0, period: "", back: null, isTyped: false });
  }

  stop() {
    this.show(this.end - this.span, this.end);
  }

  // Bars that do not suit the span bring their own span, unless the owner has typed it.
  showAs(look) {
    this.look = look;
    if (!Object.hasOwn(SPAN_OF_BARS, look) || this.per === look || this.isTyped) return;
    if (this.isLive) this.follow(SPAN_OF_BARS[look].span);
    else this.showPeriod(SPAN_OF_BARS[look].period);
  }

  pan(share) {
    if (this.period) this.showPeriod(this.period, share < 0 ? this.end_ms - this.span - 1 : this.end_ms);
    else if (this.isTyped) this.panTyped(Math.sign(share));
    else this.move(share, 1 + share);
  }

  // Moves by the whole span: from one billing year to the next.
  panTyped(sign) {
    const range = this.range();
    const distance = distanceOf("previous", "", this.span >= MONTH_MS_MIN ? "month" : "", range);
    this.showTyped(...range.map((time) => moved(time, distance, sign).time));
  }

  zoom(factor) {
    if (this.isLive) this.follow(Math.min(Math.max(this.span * factor, SPAN_MS_MIN), SPAN_MS_MAX));
    else this.move(0.5 - factor / 2, 0.5 + factor / 2);
  }

  // low, high: the new begin and end, where the old ones are 0 and 1.
  move(low, high) {
    const begin = this.end - this.span;
    this.show(begin + low * this.span, begin + high * this.span);
  }
}
