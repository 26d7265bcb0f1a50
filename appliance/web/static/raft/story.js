// What happened, in words: the sentence above the picture, the explanation of one event, and the list of all.

import { rolesOf } from "../cluster/members.js";
import { areWritesStored } from "../cluster/problems.js";
import * as format from "../format.js";
import { live } from "../live.js";
import { useInterval, useListener } from "../ui/hooks.js";
import { Dot } from "../ui/parts.js";
import { html, useRef, useState } from "../ui/preact.js";
import { explanation, isStory, sentence } from "./explain.js";

/** @import { LiveEvent } from "../live.js" */
/** @import { Moment } from "./moment.js" */
/** @import { Player } from "./player.js" */

const LISTED_MAX = 120;
const LIST_EVERY_MS = 300;

/** The time for which the caption is about the latest event. */
const SAID_MS = 10000;

/** @param {{ player: Player, moment: Moment }} props */
export function Caption({ player, moment }) {
  const said = useRef(/** @type {{ at_ms: number, words: unknown } | null} */ (null));
  useListener(player, "event", (/** @type {CustomEvent<LiveEvent>} */ { detail: event }) => {
    if (player.isLive && !isStory(event)) return;
    const text = ` – ${sentence(event)}${event.kind === "became_leader" ? electionSummary(event) : ""}`;
    said.current = { at_ms: event.at_ms, words: html`<strong>${explanation(event).title}</strong>${text}` };
  });
  const away = moment.names.filter((name) => moment.of(name).isAway);
  // Without a majority the others ask for votes again and again: that is no news.
  const isStuck = player.isLive && away.length * 2 >= moment.names.length;
  const age_ms = moment.time - (said.current?.at_ms ?? 0);
  if (isStuck || age_ms < 0 || age_ms > SAID_MS) said.current = null;
  return html`<p class="caption" aria-live="polite">${said.current?.words ?? situation(moment, away)}</p>`;
}

/** Return what there is to see while nothing happens. @param {Moment} moment @param {string[]} away */
function situation({ names, leader }, away) {
  if (!names.length) return "Asking the nodes …";
  if (away.includes(live.own)) return `${live.own} did not answer, so this page cannot tell what the others did.`;
  const gone = away.length ? `${format.list(away)} ${away.length === 1 ? "is" : "are"} unreachable. ` : "";
  if (!leader)
    return `${gone}No node leads, as far as ${live.own} can see: nothing is stored until more than half of the nodes reach each other.`;
  const isStoring = areWritesStored(live);
  if (gone) return `${gone}${leader} leads: it reaches more than half${isStoring ? ", so writes continue" : ""}.`;
  const verdict = isStoring ? "All is well: " : "";
  if (rolesOf(live).voters.length === 1)
    return `${verdict}${leader} leads, as the only node that votes. With three, another would take over if it failed.`;
  return `${verdict}${leader} leads, and its heartbeats (grey) tell the others that it lives. Pause or end its process, or type “raftberry transfer”, and watch them elect a new one.`;
}

/** Return who voted, and how long there was no leader since the first sign of its loss. @param {LiveEvent} event */
function electionSummary(event) {
  const earlier = live.events.filter((each) => each.at_ms <= event.at_ms && each.at_ms > event.at_ms - 10000);
  const last = earlier.findLastIndex((each) => each.kind === "became_leader" && each !== event);
  const first = earlier
    .slice(last + 1)
    .find(({ kind }) => ["disconnected", "started_pre_vote", "stepped_down"].includes(kind));
  const voters = earlier
    .filter((each) => each.kind === "granted_vote" && each.peer === event.node && each.term === event.term)
    .map((each) => each.node);
  const votes = voters.length ? ` Votes: its own, and ${[...new Set(voters)].join(", ")}.` : "";
  return first ? ` It took ${Math.round(event.at_ms - first.at_ms)} ms from the first sign.${votes}` : votes;
}

const INTRODUCTION = html`<h2>What is this?</h2>
  <p>
    The nodes of this cluster agree on one log of writes. One leads: it takes the writes and copies them to the others.
    What more than half have on disk is committed and can’t be lost. If the leader goes, the others elect a new one: that
    takes some hundredths of a second, and is slowed down here so that you can follow.
  </p>
  <p class="paper">Choose an event in the list to have it explained.</p>`;

/** @param {{ player: Player }} props */
export function Explanation({ player }) {
  const [words, setWords] = useState(INTRODUCTION);
  useListener(player, "event", (/** @type {CustomEvent<LiveEvent>} */ { detail: event }) => {
    if (!isStory(event)) return;
    const { title, text, source } = explanation(event);
    const where = `Term ${event.term}, index ${format.count(event.index)}, ${format.clock(event.at_ms)} on ${event.node}.`;
    setWords(html`<h2>${title}</h2>
      <p><strong>${sentence(event)}</strong></p>
      <p>${text}</p>
      <p class="paper">${source && `Read on: ${source}. `}${where}</p>`);
  });
  return html`<section class="card explain" aria-live="off">${words}</section>`;
}

/** @param {{ player: Player }} props */
export function EventList({ player }) {
  const [events, setEvents] = useState(() => player.latest(LISTED_MAX));
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  useInterval(() => {
    // A list that is being read or pressed is not moved away.
    if (player.isLive && element.current?.matches(":hover, :focus-within")) return;
    const latest = player.latest(LISTED_MAX);
    if (latest.length !== events.length || latest.some((event, place) => event !== events[place])) setEvents(latest);
  }, LIST_EVERY_MS);
  function toggle() {
    player.showsEveryday = !player.showsEveryday;
    setEvents(player.latest(LISTED_MAX));
  }
  const items = events.map(
    (event, place) => html`<li key=${event}>
      <button type="button" class=${place === 0 ? "now" : ""} onClick=${() => player.goTo(event)}>
        <time>${format.clock(event.at_ms)}</time>
        <${Dot} colour=${live.colourOf(event.node)} />
        <span>${sentence(event)}</span>
      </button>
    </li>`,
  );
  return html`<section class="card">
    <h2>What happened</h2>
    <p><input type="checkbox" id="everyday" onChange=${toggle} /> <label for="everyday">with everyday replication</label></p>
    <ol class="story" aria-label="What happened, the latest first" ref=${element}>
      ${items.length ? items : html`<li class="muted">Nothing yet.</li>`}
    </ol>
  </section>`;
}
