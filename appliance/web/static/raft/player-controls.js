// @ts-nocheck
// The buttons below the picture: pause, step, go back, and the speed of time on the Raft page.

import { h, setText } from "../dom.js";
import * as format from "../format.js";

export class PlayerControls {
  constructor(live, player, story) {
    Object.assign(this, { live, player });
    this.play = h("button", { type: "button", class: "primary", onclick: () => this.player.toggle() }, "Pause");
    this.scrub = h("input", {
      type: "range",
      min: -600,
      max: 0,
      step: 0.1,
      value: 0,
      "aria-label": "Seconds before now",
      oninput: () => this.player.seek(this.live.now() + Number(this.scrub.value) * 1000),
    });
    this.speed = h(
      "select",
      { id: "speed", onchange: () => this.player.setSpeed(Number(this.speed.value)) },
      ...[
        ["1", "real time"],
        ["0.1", "10 × slower"],
        ["0.02", "50 × slower"],
        ["0.005", "200 × slower"],
      ].map(([value, text]) => h("option", { value }, text)),
    );
    this.slow = h("input", {
      type: "checkbox",
      id: "slow",
      checked: true,
      onchange: () => (this.player.isSlowing = this.slow.checked),
    });
    this.toLive = h("button", { type: "button", onclick: () => this.player.goLive() }, "Live");
    this.when = h("span", { class: "when muted" });
    this.element = h(
      "div",
      { class: "player", role: "group", "aria-label": "Playback" },
      this.play,
      h(
        "button",
        {
          type: "button",
          "aria-label": "Step back to the event before",
          onclick: () => this.player.step(-1, story.isShown),
        },
        "‹ Step",
      ),
      h(
        "button",
        {
          type: "button",
          "aria-label": "Step on to the next event",
          onclick: () => this.player.step(1, story.isShown),
        },
        "Step ›",
      ),
      this.scrub,
      this.when,
      this.toLive,
      h("label", { for: "speed", class: "sr" }, "Speed"),
      this.speed,
      h("span", {}, this.slow, " ", h("label", { for: "slow" }, "slow down for elections")),
    );
  }

  draw(time) {
    const behind = (time - this.live.now()) / 1000;
    if (document.activeElement !== this.scrub || this.player.isLive)
      this.scrub.value = Math.min(Math.max(behind, -600), 0);
    setText(
      this.when,
      this.player.isLive && behind > -1.5 ? "now" : `${behind.toFixed(1)} s  ${format.clock(time).slice(0, 8)}`,
    );
    setText(this.play, this.player.isPaused ? "Play" : "Pause");
    this.toLive.setAttribute("aria-pressed", String(this.player.isLive));
  }
}
