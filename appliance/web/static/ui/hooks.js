// The hooks by which a page follows the node, events and time.

import { useLayoutEffect, useReducer, useRef, useState } from "./preact.js";

const RETRY_MS_MIN = 2000;
const RETRY_MS_MAX = 30_000;

/** Return whether the node has refused the request itself, so that asking again is useless. @param {unknown} error */
const isFinal = (error) => [400, 401, 403, 404, 409, 413].includes(Object(error).status);

/**
 * Ask the node now, and again when one of `inputs` changes. The last answer stays until the next one is there, and an
 * answer that a newer request has overtaken is dropped. `isCurrent` is false while the outcome is of earlier inputs.
 * A failure keeps only an answer to the same inputs, and the node is asked again, with a growing delay.
 * @template T
 * @param {() => Promise<T>} ask
 * @param {unknown[]} inputs
 * @param {{ every_ms?: number | ((answer?: T) => number), after_ms?: number }} [options] `every_ms`: the pause before
 *   a visible page asks again, 0 for never. `after_ms`: how long changed inputs must stay the same, as after typing.
 */
export function useAnswer(ask, inputs = [], options = {}) {
  const key = JSON.stringify(inputs);
  const [outcome, setOutcome] = useState(/** @type {{ answer?: T, error?: Error, key?: string }} */ ({}));
  const latest = useLatest({ ask, key, outcome, ...options });
  const [requests] = useState(() => {
    let count = 0;
    let timer = 0;
    let isEnded = false;
    let retry_ms = 0;
    const cancel = () => {
      clearTimeout(timer);
      count += 1;
      return count;
    };
    /** @param {T} [answer] */
    function repeat(answer) {
      const { every_ms } = latest.current;
      const usual_ms = typeof every_ms === "function" ? every_ms(answer) : every_ms;
      const pause_ms = Math.min(usual_ms || retry_ms, retry_ms || Infinity);
      if (pause_ms) timer = setTimeout(() => (document.hidden ? repeat(answer) : now()), pause_ms);
    }
    async function now() {
      if (isEnded) return;
      const mine = cancel();
      const { ask, key } = latest.current;
      const kept = () => (latest.current.outcome.key === key ? latest.current.outcome.answer : undefined);
      const found = await ask().then(
        (answer) => ({ answer, error: undefined, key }),
        (error) => ({ answer: kept(), error, key }),
      );
      if (mine !== count) return;
      const mayPass = found.error && !isFinal(found.error);
      retry_ms = mayPass ? Math.min(Math.max(2 * retry_ms, RETRY_MS_MIN), RETRY_MS_MAX) : 0;
      setOutcome(found);
      repeat(found.answer);
    }
    function soon() {
      const isFirst = cancel() === 1;
      if (isFirst || !latest.current.after_ms) now();
      else timer = setTimeout(now, latest.current.after_ms);
    }
    function end() {
      cancel();
      isEnded = true;
    }
    return { now, soon, end };
  });
  useLayoutEffect(requests.soon, [key]);
  useLayoutEffect(() => requests.end, []);
  return { answer: outcome.answer, error: outcome.error, isCurrent: outcome.key === key, reload: requests.now };
}

/**
 * Call the handler at each event, while the component is shown. types: one, or several with spaces between them.
 * @template {Event} E
 * @param {EventTarget} target @param {string} types @param {(event: E) => unknown} handler
 */
export function useListener(target, types, handler) {
  const latest = useLatest(handler);
  useLayoutEffect(() => {
    const listening = new AbortController();
    for (const type of types.split(" "))
      target.addEventListener(type, (event) => latest.current(/** @type {E} */ (event)), { signal: listening.signal });
    return () => listening.abort();
  }, [target, types]);
}

/** Call the handler again and again, unless the time is 0. @param {() => unknown} handler @param {number} every_ms */
export function useInterval(handler, every_ms) {
  const latest = useLatest(handler);
  useLayoutEffect(() => {
    const timer = every_ms && setInterval(() => latest.current(), every_ms);
    return () => clearInterval(timer);
  }, [every_ms]);
}

/** Return a function that renders the component again, for data that changes outside of it. @returns {() => void} */
export function useRedraw() {
  const [, redraw] = useReducer((/** @type {number} */ count) => count + 1, 0);
  return () => redraw(undefined);
}

/**
 * Return a reference to the value of the newest render, for code that outlives a render.
 * @template T @param {T} value
 */
export function useLatest(value) {
  const latest = useRef(value);
  latest.current = value;
  return latest;
}

let idCount = 0;

/** Return an id for an element. Preact's own ids repeat in a dialog, which is a tree of its own. */
export const useId = () => useState(() => `id-${++idCount}`)[0];
