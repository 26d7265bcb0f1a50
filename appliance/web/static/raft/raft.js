// Raft, live: the cluster's consensus as it happens, slowly enough to follow, with the last minutes to step back into.

import * as format from "../format.js";
import { live, useLive } from "../live.js";
import { useRedraw } from "../ui/hooks.js";
import { html, useLayoutEffect, useRef, useState } from "../ui/preact.js";
import { ElectionSteps } from "./election.js";
import { Moment } from "./moment.js";
import { Picture } from "./picture.js";
import { Player } from "./player.js";
import { Caption, EventList, Explanation } from "./story.js";

/** @import { NodeState } from "./moment.js" */

const LOG_CELLS = 9;
const SCRUB_S = 600;

const SLOWDOWNS = [1, 10, 50, 200];

const COLOURS = [
  ["var(--n5)", "asks for votes"],
  ["var(--good)", "yes: a vote"],
  ["var(--bad)", "no"],
  ["var(--n1)", "entries"],
  ["var(--n6)", "acknowledged: on disk there"],
  ["var(--soft)", "heartbeat (drawn once a second, however often it is sent)"],
];

export default function RaftPage() {
  const [player] = useState(() => new Player(live));
  if (useLive().isCutOff) return html`<h1 class="sr">Raft, live</h1>`;
  return html`<h1>Raft, live</h1>
    <div class="grid raft">
      <${Stage} player=${player} />
      <div class="grid">
        <${Explanation} player=${player} />
        <${EventList} player=${player} />
        <section class="card keys">
          <h2>Colours</h2>
          ${COLOURS.map(([colour, text]) => html`<div><span class="swatch" style=${{ "--c": colour }} />${text}</div>`)}
        </section>
      </div>
    </div>`;
}

/** Show the parts that change with each frame. @param {{ player: Player }} props */
function Stage({ player }) {
  const redraw = useRedraw();
  useLayoutEffect(() => {
    const request = requestAnimationFrame((now_ms) => {
      player.advance(now_ms);
      redraw();
    });
    return () => cancelAnimationFrame(request);
  });
  const moment = new Moment(live, live.names(), player.time);
  return html`<div class="grid">
    <section class="card stage" aria-label="The cluster">
      <${Caption} player=${player} moment=${moment} />
      <${Picture} player=${player} moment=${moment} />
      <${ElectionSteps} moment=${moment} />
      <${Controls} player=${player} />
    </section>
    <${Logs} moment=${moment} />
  </div>`;
}

/** @typedef {{ currentTarget: HTMLInputElement }} InputChange */

/** @param {{ player: Player }} props */
function Controls({ player }) {
  const scrub = useRef(null);
  const behind_s = (player.time - live.now()) / 1000;
  const isDragged = document.activeElement === scrub.current && !player.isLive;
  const when = `${behind_s.toFixed(1)} s  ${format.clock(player.time).slice(0, 8)}`;
  const seek = (/** @type {InputChange} */ event) => player.seek(live.now() + event.currentTarget.valueAsNumber * 1000);
  const setSpeed = (/** @type {InputChange} */ event) => player.setSpeed(Number(event.currentTarget.value));
  const toggleSlowing = () => (player.isSlowing = !player.isSlowing);
  return html`<div class="player" role="group" aria-label="Playback">
    <button type="button" class="primary"
      onClick=${() => player.toggle()}>${player.isPaused ? "Play" : "Pause"}</button>
    <button type="button" aria-label="Step back to the event before" onClick=${() => player.step(-1)}>‹ Step</button>
    <button type="button" aria-label="Step on to the next event" onClick=${() => player.step(1)}>Step ›</button>
    <input type="range" min=${-SCRUB_S} max="0" step="0.1" aria-label="Seconds before now" ref=${scrub}
      value=${isDragged ? undefined : behind_s} onInput=${seek} />
    <span class="when muted">${player.isLive && behind_s > -1.5 ? "now" : when}</span>
    <button type="button" aria-pressed=${player.isLive} onClick=${() => player.goLive()}>Live</button>
    <label for="speed" class="sr">Speed</label>
    <select id="speed" onChange=${setSpeed}>
      ${SLOWDOWNS.map((times) => html`<option value=${1 / times}>${times > 1 ? `${times} × slower` : "real time"}</option>`)}
    </select>
    <span>
      <input type="checkbox" id="slow" checked=${player.isSlowing} onChange=${toggleSlowing} />${" "}
      <label for="slow">slow down for elections</label>
    </span>
  </div>`;
}

/**
 * Show the end of the log on each node: which entries it holds, and which are committed.
 * @param {{ moment: Moment }} props
 */
function Logs({ moment }) {
  const end = Math.max(...moment.names.map((name) => moment.of(name).last), 0);
  const indexes = Array.from({ length: LOG_CELLS }, (_, place) => end - LOG_CELLS + 1 + place);
  const cellsOf = (/** @type {NodeState} */ { commit, last }) =>
    indexes.map((index) => {
      const look = index < 1 ? "missing" : index <= commit ? "committed" : index <= last ? "held" : "missing";
      return html`<span class="cell ${look}">${index > 0 && index}</span>`;
    });
  return html`<section class="card">
    <h2>The log on each node</h2>
    <table class="logs">
      <caption class="sr">The latest entries on each node and whether they are committed there</caption>
      <colgroup><col /><col /></colgroup>
      <tbody>
        ${moment.names.map(
          (name) =>
            html`<tr><th scope="row">${name}</th><td><div class="cells">${cellsOf(moment.of(name))}</div></td></tr>`,
        )}
      </tbody>
    </table>
    <p class="keys muted">
      Green: committed, it can’t be lost any more. Yellow: on this node, not known to be committed. Dashed: not here yet.
    </p>
  </section>`;
}
