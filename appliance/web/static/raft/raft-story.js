// @ts-nocheck
// What happened, in words: the sentence above the picture, the explanation of one event, and the list of all.

import { colourOf, h, setText } from "../dom.js";
import { explanation, isStory, sentence } from "./explain.js";
import * as format from "../format.js";

const STORY_MAX = 120;
const STORY_EVERY_MS = 300;

// For how long the sentence on top is about the latest event.
const SAID_MS = 10000;

const list = new Intl.ListFormat("en");

export class RaftStory {
  constructor(live, player) {
    Object.assign(this, { live, player });
    this.said_ms = 0;
    this.isStuck = false;
    this.caption = h("p", { class: "caption", "aria-live": "polite" }, "Asking the nodes …");
    this.explanation = h(
      "section",
      { class: "card explain", "aria-live": "off" },
      h("h2", {}, "What is this?"),
      h(
        "p",
        {},
        "The nodes of this cluster agree on one log of writes. One leads: it takes the writes and copies them to the others. What more than half have on disk is committed and can’t be lost. If the leader goes, the others elect a new one: that takes some hundredths of a second, and is slowed down here so that you can follow.",
      ),
      h("p", { class: "paper" }, "Choose an event in the list to have it explained."),
    );
    this.everyday = h("input", { type: "checkbox", id: "everyday", onchange: () => this.showList(true) });
    this.list = h("ol", { class: "story", "aria-label": "What happened, the latest first" });
    this.events = h(
      "section",
      { class: "card" },
      h("h2", {}, "What happened"),
      h("p", {}, this.everyday, " ", h("label", { for: "everyday" }, "with everyday replication")),
      this.list,
    );
  }

  // Whether the list shows an event, and the buttons step to it.
  get isShown() {
    return this.everyday.checked ? () => true : isStory;
  }

  tell(event) {
    if (!this.player.isLive || (isStory(event) && !this.isStuck)) this.say(event);
    if (isStory(event)) this.explain(event);
  }

  draw(moment) {
    const { names, time } = moment;
    // Without a majority the others ask for votes again and again: that is no news.
    this.isStuck = this.player.isLive && names.filter((name) => moment.of(name).isAway).length * 2 >= names.length;
    if (names.length && (this.isStuck || time < this.said_ms || time - this.said_ms > SAID_MS)) this.sayRest(moment);
    this.showList(false);
  }

  // While nothing happens: what there is to see.
  sayRest(moment) {
    const away = moment.names.filter((name) => moment.of(name).isAway);
    const leader = moment.leader;
    const gone = away.length ? `${list.format(away)} ${away.length === 1 ? "is" : "are"} not heard. ` : "";
    if (!leader)
      setText(
        this.caption,
        `${gone}No node leads, as far as ${this.live.own} can see: nothing is stored until more than half of the nodes hear each other.`,
      );
    else if (away.length) setText(this.caption, `${gone}${leader} leads: it reaches more than half, so writes go on.`);
    else
      setText(
        this.caption,
        `All is well: ${leader} leads, and its heartbeats (grey) tell the others that it lives. End its process, or type “raftberry transfer”, and watch them elect a new one.`,
      );
  }

  say(event) {
    this.said_ms = event.at_ms;
    const summary = event.kind === "became_leader" ? this.summary(event) : "";
    this.caption.replaceChildren(h("strong", {}, explanation(event).title), ` – ${sentence(event)}${summary}`);
  }

  // How long there was no leader: from the first sign of its loss to this.
  summary(event) {
    const earlier = this.live.events.filter((each) => each.at_ms <= event.at_ms && each.at_ms > event.at_ms - 10000);
    const last = earlier.findLastIndex((each) => each.kind === "became_leader" && each !== event);
    const first = earlier
      .slice(last + 1)
      .find((each) => each.kind === "disconnected" || each.kind === "started_pre_vote" || each.kind === "stepped_down");
    const voters = earlier
      .filter((each) => each.kind === "granted_vote" && each.peer === event.node && each.term === event.term)
      .map((each) => each.node);
    const votes = voters.length ? ` Votes: its own, and ${[...new Set(voters)].join(", ")}.` : "";
    return first ? ` It took ${Math.round(event.at_ms - first.at_ms)} ms from the first sign.${votes}` : votes;
  }

  explain(event) {
    const { title, text, source } = explanation(event);
    const key = `${event.node} ${event.number} ${event.at_ms}`;
    if (this.explained === key) return;
    this.explained = key;
    this.explanation.replaceChildren(
      h("h2", {}, title),
      h("p", {}, h("strong", {}, sentence(event))),
      h("p", {}, text),
      h(
        "p",
        { class: "paper" },
        `${source ? `Read on: ${source}. ` : ""}Term ${event.term}, index ${format.count(event.index)}, ${format.clock(event.at_ms)} on ${event.node}.`,
      ),
    );
  }

  showList(isForced) {
    const until = this.player.place();
    const key = `${until} ${this.live.events.length} ${this.live.events[until - 1]?.at_ms}`;
    if (!isForced && (key === this.told || performance.now() - (this.told_ms ?? 0) < STORY_EVERY_MS)) return;
    this.told = key;
    this.told_ms = performance.now();
    const shown = this.isShown;
    const found = [];
    for (let place = until - 1; place >= 0 && found.length < STORY_MAX; place -= 1)
      if (shown(this.live.events[place])) found.push(this.live.events[place]);
    // A list that is being read or pressed is not moved away.
    if (!isForced && this.list.matches(":hover, :focus-within") && this.player.isLive && this.list.childElementCount)
      return;
    this.list.replaceChildren(
      ...found.map((event, place) =>
        h(
          "li",
          {},
          h(
            "button",
            { type: "button", class: place === 0 ? "now" : "", onclick: () => this.player.goTo(event) },
            h("time", {}, format.clock(event.at_ms)),
            h("span", { class: "dot", vars: { "--c": colourOf(event.node) } }),
            h("span", {}, sentence(event)),
          ),
        ),
      ),
    );
    if (!found.length) this.list.replaceChildren(h("li", { class: "muted" }, "Nothing yet."));
  }
}
