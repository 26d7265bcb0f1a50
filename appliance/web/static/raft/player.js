// Time on the Raft page: it follows the present, some tenths of a second behind, stops, goes back, runs slowly; and
// waits at each step of an election, so that twenty milliseconds can be watched.

import { placeOf } from "../live.js";
import { isStory } from "./explain.js";

/** @import { Live, LiveEvent } from "../live.js" */

const BEHIND_MS = 600;
const STORY_STEP_MS = 950;
const CATCH_UP = 4;
const LATE_MS_MAX = 60000;

/** Steps that belong together, as both requests for votes do. @type {Record<string, number>} */
const SHORT_MS = {
  requested_vote: 150,
  disconnected: 350,
  connected: 150,
  became_candidate: 950,
  won_pre_vote: 600,
  checkpointed: 100,
  trimmed: 100,
  dropped: 100,
  adopted_term: 300,
};

/** Dispatches an "event" for each consensus event that its time passes. */
export class Player extends EventTarget {
  isPaused = false;
  isLive = true;
  isSlowing = true;
  showsEveryday = false;
  speed = 1;
  frame_ms = performance.now();
  free_ms = 0;

  /**
   * The term in which each step was last waited for. Without a majority, the same steps repeat for as long as that lasts.
   * @type {Map<string, number>}
   */
  waitedIn = new Map();

  /** @param {Live} live */
  constructor(live) {
    super();
    this.live = live;
    this.time = live.now() - BEHIND_MS;
  }

  place() {
    return placeOf(this.live.events, this.time);
  }

  /** @param {LiveEvent} event */
  isShown(event) {
    return this.showsEveryday || isStory(event);
  }

  /** Return the shown events up to the player's time, the latest first. @param {number} count */
  latest(count) {
    const { events } = this.live;
    const found = [];
    for (let place = this.place() - 1; place >= 0 && found.length < count; place -= 1)
      if (this.isShown(events[place])) found.push(events[place]);
    return found;
  }

  /** @param {LiveEvent} event */
  play(event) {
    this.dispatchEvent(new CustomEvent("event", { detail: event }));
  }

  /** @param {number} frame_ms */
  advance(frame_ms) {
    const passed_ms = Math.min(frame_ms - this.frame_ms, 500);
    this.frame_ms = frame_ms;
    if (this.isPaused) return;
    const present = this.live.now() - BEHIND_MS;
    const late = present - this.time;
    if (late > LATE_MS_MAX && this.isLive) this.time = present - 1000;
    const isCatchingUp = this.isLive && late > 300;
    const pace = this.speed * (isCatchingUp ? CATCH_UP : 1);
    this.runTo(Math.min(this.time + passed_ms * pace, present));
  }

  /**
   * Go on to a time, or to the first story event that the one before it leaves no room for yet.
   * @param {number} goal
   */
  runTo(goal) {
    const events = this.live.events;
    for (let place = this.place(); place < events.length && events[place].at_ms <= goal; place += 1) {
      const event = events[place];
      const step = `${event.kind} ${event.node} ${event.peer}`;
      if (this.isSlowing && isStory(event) && this.waitedIn.get(step) !== event.term) {
        if (performance.now() < this.free_ms) {
          this.time = Math.max(this.time, event.at_ms - 0.001);
          return;
        }
        this.free_ms = performance.now() + (SHORT_MS[event.kind] ?? STORY_STEP_MS);
        if (event.kind === "connected") this.waitedIn.clear();
        else this.waitedIn.set(step, event.term);
      }
      // Just behind the event, and before the next one even if both have one time.
      this.time = Math.max(event.at_ms, this.time);
      this.play(event);
      if (this.isSlowing && isStory(event)) {
        const next = events[place + 1];
        if (next && next.at_ms === event.at_ms) next.at_ms += 0.0005;
        if (next && next.at_ms <= goal && isStory(next)) return;
      }
    }
    this.time = Math.max(this.time, goal);
  }

  toggle() {
    this.isPaused = !this.isPaused;
    this.isLive = false;
  }

  /** @param {number} speed */
  setSpeed(speed) {
    this.speed = speed;
    if (speed !== 1) this.isLive = false;
  }

  goLive() {
    this.isPaused = false;
    this.isLive = true;
    this.time = this.live.now() - BEHIND_MS;
    this.free_ms = 0;
  }

  /** @param {number} time */
  seek(time) {
    this.isLive = false;
    this.time = Math.min(time, this.live.now() - BEHIND_MS);
    this.free_ms = 0;
    this.waitedIn.clear();
  }

  /** @param {LiveEvent} event */
  goTo(event) {
    this.isPaused = true;
    this.isLive = false;
    this.time = event.at_ms;
    this.waitedIn.clear();
    this.play(event);
  }

  /** Go to the next event that is shown, or the one before. @param {1 | -1} by */
  step(by) {
    const events = this.live.events;
    let place = this.place() + (by > 0 ? 0 : -2);
    while (events[place] && !this.isShown(events[place])) place += by;
    if (events[place]) this.goTo(events[place]);
  }
}
