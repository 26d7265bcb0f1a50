// @ts-nocheck
// The history of alarms: one line for each time that a series rang, with who was told.

import { linkTo } from "./alarm-card.js";
import { h } from "../dom.js";
import { counted, episodeTime, millisecondsOf, noticeText, withUnits } from "./sentences.js";

const SHOWN = 10;
const NODES = "[nodes]";
const MARGIN_MS_MIN = 1800e3;

export class History {
  constructor() {
    this.isOpen = false;
    this.list = h("ul", { class: "episodes" });
    this.none = h("p", { class: "muted" }, "No alarm has rung yet.");
    this.more = h("button", { type: "button", class: "quiet", onclick: () => this.open() });
    this.element = h("div", { class: "card", hidden: true }, this.none, this.list, this.more);
  }

  open() {
    this.isOpen = true;
    this.show(this.episodes, this.now);
  }

  // episodes: AlarmEpisodes. The lines stay while nothing changes, so that the focus does.
  show(episodes, now) {
    Object.assign(this, { episodes, now });
    const listed = this.isOpen ? episodes : episodes.slice(0, SHOWN);
    const shown = JSON.stringify([listed, new Date(now).toDateString()]);
    if (shown !== this.shown) this.list.replaceChildren(...listed.map((each) => line(each, now)));
    this.shown = shown;
    this.element.hidden = false;
    this.none.hidden = episodes.length > 0;
    this.more.hidden = listed.length === episodes.length;
    this.more.textContent = `Show ${episodes.length - listed.length} more`;
  }
}

// The chart of an episode that is over shows the time around it.
function chartOf(episode) {
  const [begin, end] = [episode.began_unix_nano, episode.ended_unix_nano].map(millisecondsOf);
  if (!episode.metric || !begin || !end) return linkTo(episode);
  const margin = Math.max(end - begin, MARGIN_MS_MIN);
  return `${linkTo(episode)}&span=${Math.round(end - begin + 2 * margin)}&end=${Math.round(end + margin)}`;
}

function line(episode, now) {
  const { alarm, ringing, text, end_text: ending, muted, reminder_count: reminders, notices } = episode;
  const title = alarm === NODES ? h("a", { href: "#/cluster" }, "Nodes") : h("a", { href: chartOf(episode) }, alarm);
  const told = notices.map((each) => h("span", { class: each.failure ? "error" : null }, `${noticeText(each)} `));
  return h(
    "li",
    { class: ringing ? "bad" : null },
    h("div", {}, title, h("span", { class: "muted" }, episodeTime(episode, now))),
    h("p", {}, withUnits(text)),
    ending && ending !== text ? h("p", { class: "muted" }, withUnits(ending)) : null,
    h(
      "p",
      { class: "hint" },
      told.length ? told : "Nobody was told. ",
      reminders ? `${counted(reminders, "reminder")}. ` : "",
      muted ? "Muted." : "",
    ),
  );
}
