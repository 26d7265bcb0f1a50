// @ts-nocheck
// What every row of a series shows: its newest value, whether it is silent, and its last 24 hours.

import { activity, bridged, drawCurve, known, makeCurve, rises } from "./curve.js";
import { Curves } from "./curves.js";
import { h, setClass, setText } from "../dom.js";
import * as format from "../format.js";
import { countedToday, isActive, keyOf, midnight, silence } from "../series.js";

export class SeriesRows {
  // showsToday: a meter's value is what it counted today, and its note is the total.
  // onConstant: called when a series turns out to be a constant.
  constructor({ showsToday = false, onConstant = () => {} } = {}) {
    this.now_ms = 0;
    this.showsToday = showsToday;
    this.onConstant = onConstant;
    this.byKey = new Map();
    this.curveOf = new Map();
    this.curves = new Curves(
      (key, curve) => this.showCurve(key, curve),
      () => (showsToday && this.now_ms ? midnight(this.now_ms) : null),
    );
  }

  get keys() {
    return [...this.byKey.keys()];
  }

  get keysInView() {
    return this.curves.keysInView;
  }

  // Forgets the rows that have left the page.
  prune() {
    for (const [key, all] of this.byKey) {
      const kept = all.filter(({ element }) => element.isConnected);
      for (const { element } of all) if (!element.isConnected) this.curves.unwatch(element);
      if (kept.length) this.byKey.set(key, kept);
      else this.byKey.delete(key);
    }
  }

  end() {
    this.curves.end();
  }

  parts = () => ({
    curve: makeCurve(),
    range: h("span", { class: "sr" }),
    age: h("span", {}),
    value: h("span", {}),
    today: h("span", { class: "today" }),
    note: h("span", { class: "note" }),
  });

  // look: the class that the element has always. onShow: called with each new reading.
  add(parts, each, element, { look = "", onShow = () => {} } = {}) {
    const key = keyOf(each);
    Object.assign(parts, { element, look, onShow });
    this.byKey.set(key, [...(this.byKey.get(key) ?? []), parts]);
    element.addEventListener("pointermove", () => {
      if (parts.each?.time_ms !== undefined) element.title = format.when(parts.each.time_ms);
    });
    const curve = this.curveOf.get(key);
    this.curves.watch(element, key, { isDue: each.kind === "meter" && !curve?.today });
    if (curve) this.draw(parts, each, curve);
    return element;
  }

  update(series, now_ms) {
    this.now_ms = now_ms;
    for (const each of series) for (const parts of this.byKey.get(keyOf(each)) ?? []) this.show(parts, each);
  }

  show(parts, each) {
    parts.each = each;
    const curve = this.curveOf.get(keyOf(each));
    const old = silence(each, curve?.usual_ms, this.now_ms);
    const today = this.showsToday ? countedToday(each, curve?.today, this.now_ms) : null;
    const total = format.newest(each);
    setText(parts.value, today === null ? total : format.newest({ ...each, value: today }));
    const isFirstDay = each.first_ms > midnight(this.now_ms);
    const span = isFirstDay ? ` since\u00a0${format.since(each.first_ms, this.now_ms)}` : " today";
    setText(parts.today, today === null ? "" : span);
    setText(parts.note, today === null ? "" : `${total} total`);
    setClass(parts.value, each.text === undefined && !each.future_ms ? "" : "text");
    setText(parts.age, old ? `⚠\u00a0${old}` : "");
    setClass(parts.age, old ? "old" : "");
    setClass(
      parts.element,
      [parts.look, old ? "stale" : "", each.alarm === "ringing" ? "rings" : "", each.is_low ? "low" : ""]
        .filter(Boolean)
        .join(" "),
    );
    parts.onShow(each, old);
  }

  showCurve(key, curve) {
    const isNewConstant = curve.is_constant && !this.curveOf.get(key)?.is_constant;
    this.curveOf.set(key, curve);
    for (const parts of this.byKey.get(key) ?? []) {
      this.draw(parts, parts.each ?? curve, curve);
      if (parts.each) this.show(parts, parts.each);
    }
    if (isNewConstant) this.onConstant();
  }

  draw(parts, each, { mean, is_switch: isSwitch, usual_ms }) {
    const { path } = parts.curve;
    // A total only rises, so its curve shows by how much.
    if (each.kind === "meter") drawCurve(path, rises(bridged(mean, usual_ms)), true);
    else if (each.words && isSwitch) drawCurve(path, activity(mean, isActive(each.words[0]) ? 0 : 1), true);
    else drawCurve(path, isSwitch ? mean : bridged(mean, usual_ms), isSwitch);
    const means = known(mean);
    // A mean of 0 and 1 is no state.
    if (each.words && isSwitch && means.length) {
      const words = each.words.filter((word, number) => word && means.some((value) => value !== 1 - number));
      return setText(parts.range, `24 hours: ${words.join(" and ")}`);
    }
    const [low, high] = [Math.min(...means), Math.max(...means)].map((value) =>
      format.newest({ ...each, value, text: undefined, words: null, future_ms: null }),
    );
    const none = each.text === undefined ? "24 hours: no readings" : "";
    setText(parts.range, means.length ? `24 hours: ${low} to ${high}` : none);
  }
}
