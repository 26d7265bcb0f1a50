// @ts-nocheck
// The series that the alarm in a form would watch. The node finds them while the owner types.

import { call } from "../call.js";
import { breakable, h, setText } from "../dom.js";
import { counted, isSilence } from "./sentences.js";

const TYPING_MS = 200;

export class Preview {
  constructor() {
    this.asked = 0;
    this.title = h("p", { role: "status" });
    this.list = h("ul", { tabindex: 0, "aria-label": "Series watched" });
    this.remark = h("p", { class: "hint" });
    this.element = h("div", { class: "preview", hidden: true }, this.title, this.list, this.remark);
  }

  // alarm: null while no series is named. isWhole: its condition is the owner's, not one that stands in for it.
  show(alarm, isWhole) {
    const wanted = JSON.stringify([alarm, isWhole]);
    if (wanted === this.wanted) return;
    this.wanted = wanted;
    clearTimeout(this.timer);
    const mine = (this.asked += 1);
    if (alarm) this.timer = setTimeout(() => this.ask(alarm, isWhole, mine), this.element.hidden ? 0 : TYPING_MS);
    else this.element.hidden = true;
  }

  async ask(alarm, isWhole, mine) {
    const found = await call("AlarmService/PreviewAlarm", { alarm }).catch((failure) => ({ failure, watched: [] }));
    if (mine !== this.asked) return;
    const { watched, watched_count: count, remark, failure } = found;
    const what = isSilence(alarm) ? counted(count, "sensor") : counted(count, "series", "series");
    const title = count ? `Watches ${what}` : "No series matches yet. The alarm would wait for one.";
    setText(this.title, failure?.message ?? title);
    this.title.className = failure ? "error" : "";
    const lines = watched.map((each) => line(each, isWhole));
    if (count > watched.length) lines.push(h("li", { class: "muted" }, `and ${count - watched.length} more`));
    this.list.replaceChildren(...lines);
    setText(this.remark, (isWhole && remark) || "");
    this.remark.classList.toggle("warning", Boolean(remark?.includes("warning: ")));
    this.element.hidden = false;
  }
}

const line = ({ sensor, metric, display_name: name, display_value: value, bad }, isWhole) =>
  h(
    "li",
    {},
    h("span", {}, breakable(name), h("small", { class: "own-name" }, breakable(`${sensor} ${metric}`))),
    h("span", {}, h("bdi", {}, value), bad && isWhole && h("span", { class: "pill bad" }, "would ring")),
  );
