// @ts-nocheck
// The first page: what rings, whether the readings are safe, and a card for each device, by room.

import { html, render } from "../ui/preact.js";
import { AlarmBox } from "./alarm-box.js";
import { deviceCard, pinnedTile, shapeOf } from "./cards.js";
import { clusterLine } from "./cluster-line.js";
import { h, setClass, setText } from "../dom.js";
import * as format from "../format.js";
import { getJson } from "../call.js";
import { pins } from "../pins.js";
import { searchKeys } from "./search-keys.js";
import { firstOf } from "../series.js";
import { SeriesRows } from "./series-rows.js";

const REFRESH_MS = 5000;
const BEHIND_MS = 1000;
const NOW_MS = 15000;
const SEARCH_AFTER_MS = 150;
// A room with more cards gets the whole width. Smaller ones stand side by side.
const SMALL_ROOM_CARDS = 4;

export function homePage(root, live, parameters) {
  const page = new HomePage(live, parameters);
  root.append(page.element);
  page.begin();
  return () => page.end();
}

class HomePage {
  constructor(live, parameters) {
    this.live = live;
    this.showsHidden = parameters.has("hidden");
    this.linked = parameters.has("device") && { device: parameters.get("device"), name: parameters.get("q") ?? "" };
    // The offset of this page comes last, after those of the pages before it.
    this.offsets = [0];
    this.asked = 0;
    this.isAsking = false;
    this.rows = new SeriesRows({ showsToday: true, onConstant: () => this.loadIn(0) });
    this.made = new Map();
    this.shape = "";
    this.alarms = h("div", {});
    render(html`<${AlarmBox} onChange=${() => this.load()} />`, this.alarms);
    this.line = h("a", { href: "#/cluster", class: "cluster-line" });
    this.newest = h("span", { class: "newest-reading" });
    this.search = h("input", {
      type: "search",
      id: "search",
      placeholder: "Search devices and rooms",
      value: parameters.get("q") ?? "",
      autocomplete: "off",
    });
    this.bar = h(
      "form",
      { class: "bar", role: "search", onsubmit: (event) => event.preventDefault() },
      this.line,
      this.newest,
      h("label", { class: "sr", for: "search" }, "Search sensors"),
      this.search,
    );
    this.error = h("p", { class: "error", role: "alert" });
    this.remark = h("p", { class: "muted remark", role: "status" });
    this.content = h("div", {});
    this.back = h("button", { type: "button", onclick: () => this.turn(this.offsets.slice(0, -1)) }, "‹ Previous");
    this.on = h("button", { type: "button", onclick: () => this.turn([...this.offsets, this.next]) }, "Next ›");
    this.pages = h("span", { class: "together", hidden: true }, this.back, this.on);
    this.hiddenLink = h("a", { href: "#/home?hidden", hidden: true });
    this.title = this.showsHidden
      ? h("div", { class: "bar" }, h("h1", {}, "Hidden"), h("a", { href: "#/home" }, "Back to Home"))
      : h("h1", { class: "sr" }, "Home");
    this.element = h(
      "div",
      { class: "home" },
      this.title,
      this.alarms,
      this.bar,
      this.error,
      this.remark,
      this.content,
      h("div", { class: "bar after" }, this.pages, this.hiddenLink),
    );
    this.onStatus = () => this.showLine();
  }

  begin() {
    this.search.addEventListener("input", () => {
      clearTimeout(this.waiting);
      this.waiting = setTimeout(() => this.renew(), SEARCH_AFTER_MS);
    });
    this.live.addEventListener("status", this.onStatus);
    this.live.addEventListener("state", this.onStatus);
    this.endKeys = searchKeys(this.search, () => this.renew());
    const refresh = () => document.hidden || this.isAsking || this.load();
    this.timers = [setInterval(refresh, REFRESH_MS), setInterval(this.onStatus, 1000)];
    this.showLine();
    this.load();
    if (this.linked) this.openDevice(this.linked);
  }

  end() {
    this.isLeft = true;
    render(null, this.alarms);
    this.asked += 1;
    this.timers.forEach(clearInterval);
    clearTimeout(this.waiting);
    clearTimeout(this.again);
    this.rows.end();
    this.live.removeEventListener("status", this.onStatus);
    this.live.removeEventListener("state", this.onStatus);
    this.endKeys();
    this.endConnect?.();
  }

  turn(offsets) {
    this.offsets = offsets;
    this.load();
    scrollTo(0, 0);
  }

  // From the first card. The address keeps the search, for the way back from a chart.
  renew() {
    const kept = new URLSearchParams(this.search.value ? { q: this.search.value } : {});
    if (this.showsHidden) kept.set("hidden", "");
    history.replaceState(null, "", `#/home${kept.toString() && `?${kept}`}`);
    this.offsets = [0];
    this.load();
  }

  loadIn(delay_ms) {
    clearTimeout(this.again);
    this.again = setTimeout(() => this.load(), delay_ms);
  }

  async load() {
    if (this.isLeft) return;
    this.asked += 1;
    const mine = this.asked;
    this.isAsking = true;
    const { parameters } = firstOf(pins());
    const asked = { q: this.search.value, offset: this.offsets.at(-1), hidden: Number(this.showsHidden) };
    for (const [name, value] of Object.entries(asked)) parameters.set(name, value);
    try {
      const answer = await getJson(`/api/v1/home?${parameters}`);
      if (mine !== this.asked) return;
      setText(this.error, "");
      this.inPlace(() => this.show(answer));
    } catch (failure) {
      if (mine === this.asked && this.live.state === "open")
        setText(this.error, `The sensors could not be read: ${failure.message}`);
    } finally {
      if (mine === this.asked) this.isAsking = false;
    }
  }

  // Keeps what the reader looks at in its place while things above it come and go. In columns, browsers do not.
  inPlace(change) {
    const topOf = (element) => element.getBoundingClientRect().top;
    const isInView = (element) => this.content.contains(element) && topOf(element) >= 0 && topOf(element) < innerHeight;
    const anchor = scrollY > 0 && [document.activeElement, ...this.content.querySelectorAll(".group")].find(isInView);
    const before = anchor && topOf(anchor);
    change();
    if (anchor?.isConnected) scrollBy(0, topOf(anchor) - before);
  }

  show(answer) {
    const isEmpty = !(answer.series_count || answer.hidden_count || this.search.value || this.showsHidden);
    if (this.endConnect || (isEmpty && !answer.is_behind)) return this.showConnect(isEmpty);
    const pinned = this.showsHidden || this.search.value ? [] : answer.pinned;
    this.arrange(pinned, answer.groups);
    const series = answer.groups.flatMap((group) =>
      group.series.map((each) => ({ ...each, heard_ms: group.heard_ms, offline_ms: group.offline_ms })),
    );
    this.rows.update([...pinned, ...series], answer.now_ms);
    this.next = answer.next_offset;
    this.back.disabled = this.offsets.length === 1;
    this.on.disabled = this.next === null;
    this.pages.hidden = this.back.disabled && this.on.disabled;
    this.hiddenLink.hidden = this.showsHidden || !answer.hidden_count;
    setText(this.hiddenLink, `${format.count(answer.hidden_count)} hidden series`);
    setText(this.remark, this.remarkOn(answer));
    this.showNewest(series, answer);
    if (answer.is_behind) this.loadIn(BEHIND_MS);
  }

  remarkOn({ is_behind: isBehind, groups, more_pinned_count: morePinned }) {
    if (isBehind) return "The node is still sorting its series. More may follow.";
    if (morePinned) return `${format.count(morePinned)} more series are pinned than Home shows.`;
    if (groups.length) return "";
    if (this.search.value) return "No device, room or series has that in its name.";
    return this.showsHidden ? "Nothing is hidden." : "There is no reading to show.";
  }

  // Connect stays when the first readings arrive, because the owner may be reading its values.
  async showConnect(isEmpty) {
    if (!isEmpty && !this.remark.firstChild) {
      const show = () => dispatchEvent(new Event("hashchange"));
      this.remark.append(
        "Readings have arrived. ",
        h("button", { type: "button", class: "primary", onclick: show }, "Show them"),
      );
    }
    if (this.endConnect) return;
    this.endConnect = () => {};
    this.title.hidden = true;
    this.bar.hidden = true;
    this.remark.replaceChildren();
    this.content.replaceChildren();
    const connect = await import("../connect/connect.js").catch(() => null);
    if (!connect) setText(this.error, "The node did not send this page. Reload it.");
    else if (!this.isLeft) {
      render(html`<${connect.default} parameters=${new URLSearchParams({ first: 1 })} />`, this.content);
      this.endConnect = () => render(null, this.content);
    }
  }

  // An age is told only if no device that is left off this page can have a newer reading.
  showNewest(series, { now_ms, groups, group_count: count }) {
    const times = series.flatMap((each) => [each.time_ms, each.heard_ms]);
    const newest_ms = Math.max(...times.filter((time_ms) => time_ms && time_ms <= now_ms + NOW_MS));
    const hasAll = !this.search.value && !this.showsHidden && groups.length === count;
    if (now_ms - newest_ms < NOW_MS) setText(this.newest, "Newest reading: now.");
    else
      setText(this.newest, hasAll && newest_ms > -Infinity ? `Newest reading: ${format.ago(newest_ms, now_ms)}.` : "");
  }

  // Cards that have not changed are kept, and so is the keyboard's focus in them.
  arrange(pinned, groups) {
    const tileShapes = pinned.map((each) => JSON.stringify(shapeOf(each)));
    const cardShapes = groups.map((group) => JSON.stringify([group.device, group.name, group.series.map(shapeOf)]));
    const shape = JSON.stringify([tileShapes, cardShapes, groups.map((group) => group.room)]);
    if (shape === this.shape) return;
    this.shape = shape;
    const before = this.made;
    this.made = new Map();
    const kept = (key, make) => this.made.set(key, before.get(key) ?? make()).get(key);
    const focused = document.activeElement;
    const tiles = pinned.map((each, place) =>
      kept(tileShapes[place], () => pinnedTile(this.rows, each, () => this.openSeries(each))),
    );
    const rooms = new Map();
    groups.forEach((group, place) => {
      const card = kept(cardShapes[place], () => deviceCard(this.rows, group, () => this.openDevice(group)));
      rooms.set(group.room, [...(rooms.get(group.room) ?? []), card]);
    });
    this.content.replaceChildren(
      tiles.length ? h("section", { class: "pinned" }, h("h2", {}, "Pinned"), h("ul", { class: "pins" }, tiles)) : "",
      h(
        "div",
        { class: "rooms" },
        ...[...rooms].map(([room, cards]) => roomOf(room, cards, rooms.size + tiles.length)),
      ),
    );
    this.rows.prune();
    if (this.content.contains(focused)) focused.focus({ preventScroll: true });
  }

  async openDevice(group) {
    (await this.loaded(import("./device.js")))?.openDevice(group, () => this.load());
  }

  async openSeries(each) {
    if (await (await this.loaded(import("./edit.js")))?.editSeries(each)) this.load();
  }

  loaded(module) {
    return module.catch(() => setText(this.error, "The node did not send this dialog. Reload the page."));
  }

  showLine() {
    const { text, look = "", link = "#/cluster" } = clusterLine(this.live);
    if (this.line.hash !== link) this.line.href = link;
    setText(this.line, text);
    this.newest.hidden = look === "bad";
    setClass(this.line, `cluster-line ${look}`);
    setClass(this.element, this.live.isCutOff ? "home unheard" : "home");
  }
}

// sectionCount: 1 if the page has nothing but this room.
function roomOf(room, cards, sectionCount) {
  const isAlone = sectionCount === 1;
  return h(
    "div",
    { class: isAlone || cards.length > SMALL_ROOM_CARDS ? "room large" : "room" },
    h("h2", { class: !room && isAlone ? "sr" : null }, room || (isAlone ? "Devices" : "Other devices")),
    h("div", { class: "cards" }, cards),
  );
}
