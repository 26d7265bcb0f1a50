// @ts-nocheck
// The curves of the rows in view: asked for when a row is seen, a few at a time, and again every five minutes.

import { getJson } from "../call.js";
import { firstOf, keyOf } from "../series.js";

const AGAIN_MS = 5 * 60 * 1000;
const RETRY_MS = 2000;
const SHARE_OF_NODE = 10;

export class Curves {
  // onCurve: called with each curve that arrives, as /api/v1/curves has it.
  // dayOf: returns the midnight from which meters count, or null.
  constructor(onCurve, dayOf) {
    this.dayOf = dayOf;
    this.day_ms = null;
    this.onCurve = onCurve;
    this.keys = new Map();
    this.visible = new Set();
    this.due = new Map();
    this.isAsking = false;
    this.timer = setInterval(() => this.ask(), RETRY_MS);
    this.observer = new IntersectionObserver(
      (entries) => {
        for (const { target, isIntersecting } of entries)
          this.visible[isIntersecting && this.keys.has(target) ? "add" : "delete"](target);
        this.ask();
      },
      { rootMargin: "100px" },
    );
  }

  // isDue: a curve that has come already is not good enough.
  watch(element, key, { isDue }) {
    if (isDue) this.due.delete(key);
    this.keys.set(element, key);
    this.observer.observe(element);
  }

  unwatch(element) {
    this.observer.unobserve(element);
    this.keys.delete(element);
    this.visible.delete(element);
  }

  end() {
    this.observer.disconnect();
    this.visible.clear();
    clearInterval(this.timer);
  }

  get keysInView() {
    return [...new Set([...this.visible].map((element) => this.keys.get(element)))];
  }

  wanted() {
    const now = performance.now();
    return this.keysInView.filter((key) => (this.due.get(key) ?? 0) <= now);
  }

  async ask() {
    if (this.isAsking || document.hidden) return;
    this.isAsking = true;
    if (this.day_ms !== this.dayOf()) this.due.clear();
    this.day_ms = this.dayOf();
    try {
      for (let keys = this.wanted(); keys.length; keys = this.wanted()) await this.askFor(firstOf(keys));
    } catch {
      // The page says that its node does not answer; the timer tries again.
    } finally {
      this.isAsking = false;
    }
  }

  async askFor({ taken, parameters }) {
    const isRepeat = taken.some((key) => this.due.has(key));
    if (this.day_ms) parameters.set("day", this.day_ms);
    const begun_ms = performance.now();
    const { curves } = await getJson(`/api/v1/curves?${parameters}`);
    const now = performance.now();
    for (const key of taken) this.due.set(key, now + AGAIN_MS);
    for (const curve of curves) this.onCurve(keyOf(curve), curve);
    // After its first curves a page takes a tenth of the node's time at most.
    if (isRepeat) await new Promise((resolve) => setTimeout(resolve, (now - begun_ms) * (SHARE_OF_NODE - 1)));
  }
}
