// @ts-nocheck
// The picture on the Raft page: the nodes, the links between them, and the messages on their way.

import { colourOf, s, setClass, setText } from "../dom.js";
import { movement } from "./explain.js";
import { linkUp } from "./moment.js";

const WIDE = 640;
const NARROW = 430;
const HEIGHT = 390;
const RADIUS = 56;
const MESSAGE_MS = 750;
const MESSAGES_MAX = 40;
const BEAT_MS = 1100;

export class RaftPicture {
  constructor(live) {
    this.live = live;
    this.names = [];
    this.messages = [];
    this.lines = [];
    this.shapes = new Map();
    this.beat_ms = 0;
    this.narrow = matchMedia("(max-width: 40rem)");
    this.isStill = matchMedia("(prefers-reduced-motion: reduce)").matches;
    this.links = s("g", {});
    this.nodes = s("g", {});
    this.moving = s("g", {});
    this.element = s("svg", { role: "img" }, this.links, this.nodes, this.moving);
  }

  // Draws the nodes as they were at that moment. Heartbeats are sent while time runs.
  draw(moment, isPaused) {
    const { names, time } = moment;
    if (names.join() !== this.names.join() || this.wasNarrow !== this.narrow.matches) this.arrange(names);
    for (const name of names) this.drawNode(name, moment.of(name));
    for (const [a, b, line] of this.lines) setClass(line, linkUp(this.live, a, b, time) ? "link" : "link cut");
    if (!isPaused) this.sendBeats(moment);
    this.moveMessages();
    const label = names
      .map(
        (name) =>
          `${name}: ${moment.of(name).isAway ? "not heard" : moment.of(name).role}, term ${moment.of(name).term}`,
      )
      .join("; ");
    if (this.element.getAttribute("aria-label") !== label) this.element.setAttribute("aria-label", label);
  }

  // Sends the messages that an event stands for.
  show(event) {
    if (this.isStill) return;
    if (event.kind === "started_pre_vote") {
      for (const name of this.names) if (name !== event.node) this.send(event.node, name, "vote", "would you?");
      return;
    }
    const found = movement(event);
    if (found) this.send(...found);
    if (event.kind === "became_leader" || event.kind === "became_candidate") this.burst(event.node);
  }

  arrange(names) {
    this.names = names;
    this.wasNarrow = this.narrow.matches;
    this.width = this.narrow.matches ? NARROW : WIDE;
    this.element.setAttribute("viewBox", `0 0 ${this.width} ${HEIGHT}`);
    this.lines = names.flatMap((a, place) => names.slice(place + 1).map((b) => [a, b, this.line(a, b)]));
    this.links.replaceChildren(...this.lines.map(([, , line]) => line));
    this.shapes = new Map(names.map((name) => [name, this.shape(name)]));
    this.nodes.replaceChildren(...[...this.shapes.values()].map((shape) => shape.group));
  }

  line(a, b) {
    const [[x1, y1], [x2, y2]] = [this.place(a), this.place(b)];
    return s("line", { x1, y1, x2, y2, class: "link" });
  }

  shape(name) {
    const [x, y] = this.place(name);
    const role = s("text", { class: "role", y: 12 });
    const term = s("text", { class: "term", y: 30 });
    const label = s("text", { class: "name", y: -8 }, name.length > 13 ? `${name.slice(0, 12)}…` : name);
    const group = s(
      "g",
      { transform: `translate(${x} ${y})` },
      s("circle", { r: RADIUS, class: "body" }),
      label,
      role,
      term,
    );
    group.style.setProperty("--c", colourOf(name));
    return { group, role, term };
  }

  place(name) {
    const count = Math.max(this.names.length, 1);
    const turn = -Math.PI / 2 + (2 * Math.PI * this.names.indexOf(name)) / count;
    if (count === 1) return [this.width / 2, HEIGHT / 2];
    return [
      this.width / 2 + Math.cos(turn) * (this.width === WIDE ? 220 : 142),
      HEIGHT / 2 + (count === 3 ? 30 : 13) + Math.sin(turn) * (count === 3 ? 145 : 140),
    ];
  }

  drawNode(name, state) {
    const { group, role, term } = this.shapes.get(name);
    setClass(group, state.isAway ? "away" : state.role === "leader" ? "lead" : state.role);
    setText(role, state.isAway ? "not heard" : state.role);
    setText(term, state.term ? `term ${state.term}` : "");
  }

  send(from, to, look, tag) {
    if (!this.names.includes(from) || !this.names.includes(to) || this.messages.length >= MESSAGES_MAX) return;
    const [x1, y1] = this.place(from);
    const [x2, y2] = this.place(to);
    const length = Math.hypot(x2 - x1, y2 - y1);
    const [dx, dy] = [(x2 - x1) / length, (y2 - y1) / length];
    // To the right of the line, so that question and answer do not meet.
    const [ox, oy] = [-dy * 9, dx * 9];
    const dot = s("circle", { r: look === "beat" ? 5 : 9, class: `message ${look}` });
    const text = tag ? s("text", { class: "tag", "aria-hidden": "true" }, tag) : null;
    this.moving.append(dot, ...(text ? [text] : []));
    this.messages.push({
      dot,
      text,
      begun_ms: performance.now(),
      from: [x1 + dx * RADIUS + ox, y1 + dy * RADIUS + oy],
      to: [x2 - dx * RADIUS + ox, y2 - dy * RADIUS + oy],
    });
  }

  burst(name) {
    const [x, y] = this.place(name);
    const ring = s("circle", { cx: x, cy: y, r: RADIUS, class: "burst", stroke: "var(--accent)" });
    this.moving.append(ring);
    this.messages.push({ ring, begun_ms: performance.now() });
  }

  moveMessages() {
    const now = performance.now();
    this.messages = this.messages.filter((each) => {
      const part = (now - each.begun_ms) / MESSAGE_MS;
      if (part >= 1) {
        for (const element of [each.dot, each.text, each.ring]) element?.remove();
        return false;
      }
      if (each.ring) {
        each.ring.setAttribute("r", RADIUS + part * 40);
        each.ring.setAttribute("opacity", 1 - part);
        return true;
      }
      const eased = part * part * (3 - 2 * part);
      const [x, y] = each.from.map((from, axis) => from + (each.to[axis] - from) * eased);
      each.dot.setAttribute("cx", x);
      each.dot.setAttribute("cy", y);
      each.text?.setAttribute("x", x);
      each.text?.setAttribute("y", y - 14);
      return true;
    });
  }

  sendBeats(moment) {
    if (this.isStill || performance.now() - this.beat_ms < BEAT_MS) return;
    this.beat_ms = performance.now();
    const leader = moment.leader;
    if (!leader) return;
    for (const name of this.names)
      if (name !== leader && !moment.of(name).isAway && linkUp(this.live, leader, name, moment.time))
        this.send(leader, name, "beat", "");
  }
}
