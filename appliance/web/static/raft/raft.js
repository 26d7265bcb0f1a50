// @ts-nocheck
// Raft, live: the cluster's consensus as it happens, slowly enough to follow, with the last minutes to step back into.

import { h } from "../dom.js";
import { ElectionSteps } from "./election.js";
import { Moment } from "./moment.js";
import { Player } from "./player.js";
import { PlayerControls } from "./player-controls.js";
import { RaftLogs } from "./raft-logs.js";
import { RaftPicture } from "./raft-picture.js";
import { RaftStory } from "./raft-story.js";

export function raftPage(root, live) {
  const picture = new RaftPicture(live);
  const steps = new ElectionSteps();
  const logs = new RaftLogs();
  const player = new Player(live, {
    onEvent: (event) => {
      story.tell(event);
      picture.show(event);
    },
    onFrame: (time) => {
      const moment = new Moment(live, live.names(), time);
      picture.draw(moment, player.isPaused);
      story.draw(moment);
      steps.draw(live, moment.names, time);
      logs.draw(moment);
      controls.draw(time);
    },
  });
  const story = new RaftStory(live, player);
  const controls = new PlayerControls(live, player, story);
  root.append(
    h(
      "div",
      {},
      h("h1", {}, "Raft, live"),
      h(
        "div",
        { class: "grid raft" },
        h(
          "div",
          { class: "grid" },
          h(
            "section",
            { class: "card stage", "aria-label": "The cluster" },
            story.caption,
            picture.element,
            steps.element,
            controls.element,
          ),
          logs.element,
        ),
        h("div", { class: "grid" }, story.explanation, story.events, keys()),
      ),
    ),
  );
  player.begin();
  return () => player.end();
}

function keys() {
  const entries = [
    ["var(--n5)", "asks for votes"],
    ["var(--good)", "yes: a vote"],
    ["var(--bad)", "no"],
    ["var(--n1)", "entries"],
    ["var(--n6)", "acknowledged: on disk there"],
    ["var(--soft)", "heartbeat (drawn once a second; real ones come every 150 ms)"],
  ];
  return h(
    "section",
    { class: "card keys" },
    h("h2", {}, "Colours"),
    ...entries.map(([colour, text]) => h("div", {}, h("span", { class: "swatch", vars: { "--c": colour } }), text)),
  );
}
