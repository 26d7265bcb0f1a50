// The receivers of auto-forward, one line for each. Only an owner may list them.

import { call, millisecondsOf } from "../call.js";
import { ago, counted, list } from "../format.js";
import { isOwner } from "../session.js";
import { useAnswer } from "../ui/hooks.js";
import { breakable } from "../ui/parts.js";
import { html } from "../ui/preact.js";

/** @import { Proto } from "#api" */

const POLL_MS = 5000;
const TROUBLES = { failing: "fails", "no answer": "gets no answer", unknown: "is in an unknown state" };

/** Return the receivers, or undefined while they are unknown, as to a reader who may not list them. */
export function useReceivers() {
  const ask = async () => (isOwner() ? (await call("AutoForwardService/GetAutoForward")).receivers : undefined);
  return useAnswer(ask, [], { every_ms: POLL_MS }).answer;
}

/** @param {{ receivers: Proto.ForwardReceiver[] }} props */
export function ForwardingCard({ receivers }) {
  if (!receivers.length) return null;
  return html`<section class="card forwarding" aria-label="Forwarding">
    <h2>Forwarding</h2>
    <ul>
      ${receivers.map((receiver) => {
        const [state, look] = stateOf(receiver);
        return html`<li key=${receiver.name}>
          <strong title=${receiver.address}>${breakable(receiver.name)}</strong>
          <span class="pill ${look}">${state}</span>
          <span class="hint">${factsOf(receiver).join(" · ")}</span>
        </li>`;
      })}
    </ul>
  </section>`;
}

/** Return a sentence for each state in which readings may not arrive. @param {Proto.ForwardReceiver[]} receivers */
export const troublesOf = (receivers) =>
  Object.entries(TROUBLES).flatMap(([state, words]) => {
    const names = receivers.filter((receiver) => stateOf(receiver)[0] === state).map(({ name }) => name);
    return names.length ? [`Forwarding to ${list(names)} ${words}.`] : [];
  });

/** Return the words and the look of a receiver's pill. @param {Proto.ForwardReceiver} receiver */
function stateOf({ status, is_stale, is_overdue, unsent_twin }) {
  if (is_stale) return ["unknown", "warn"];
  if (!status) return ["starting", "warn"];
  if (status.is_failing) return ["failing", "bad"];
  if (Number(status.refused_series_count)) return ["series refused", "warn"];
  if (is_overdue) return ["no answer", "warn"];
  if (unsent_twin) return ["twin not sent", "warn"];
  return [Number(status.waiting_count) ? "sending" : "up to date", "good"];
}

/** @param {Proto.ForwardReceiver} receiver */
function factsOf({ status, last_error, is_stale, stale_unix_nano }) {
  if (!status) return [];
  const success_ms = millisecondsOf(status.last_success_unix_nano);
  const waiting = Number(status.waiting_count);
  const refused = Number(status.refused_count);
  const lost = Number(status.lost_count);
  const not_sent = Number(status.not_sent_count);
  const stale_ms = millisecondsOf(stale_unix_nano);
  return [
    is_stale && (stale_ms ? `last known ${ago(stale_ms)}` : "the leader has not answered"),
    status.is_failing && last_error,
    success_ms ? `last success ${ago(success_ms)}` : "no success yet",
    waiting && counted(waiting, "reading waits", "readings wait"),
    refused && `at least ${counted(refused, "reading")} refused`,
    lost && `${counted(lost, "reading")} dropped unsent`,
    not_sent && `${counted(not_sent, "reading")} not sent`,
  ].filter(Boolean);
}
