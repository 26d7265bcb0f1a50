// The broker's clients and retained messages, in dialogs: a search, and deletes of one or of all that match.

import { call, millisecondsOf } from "../call.js";
import { bytes, count, counted, since, text } from "../format.js";
import { Dialog } from "../ui/dialogs.js";
import { Field, FormContext, Select, useForm } from "../ui/forms.js";
import { useAnswer, useListener } from "../ui/hooks.js";
import { breakable, ErrorLine, toast } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";
import { DeleteButton, Item, Items, Reloading } from "./section.js";

/** @import { Proto, ProtoInput } from "#api" */
/** @import { Children } from "../ui/preact.js" */

const PAGE_SIZE = 30;
const TYPING_MS = 250;
const PAYLOAD_LETTERS = 60;
const AWAY = [
  ["", "All clients"],
  ["0", "Away"],
  ["3600", "Away for an hour or more"],
  ["86400", "Away for a day or more"],
  ["604800", "Away for a week or more"],
];

/**
 * Show a page of what a selection matches. `show` gets the selection of its answer, so a button deletes what is shown.
 * @template S
 * @template {{ next_page_token: string }} A
 * @param {S} selection
 * @param {(request: { selection: S, page_size: number, page_token: string }) => Promise<A>} list
 * @param {(page: A, selection: S) => Children} show
 */
function usePages(selection, list, show) {
  const key = JSON.stringify(selection);
  const [turned, setTurned] = useState({ key, tokens: /** @type {string[]} */ ([]) });
  const tokens = turned.key === key ? turned.tokens : [];
  const page_token = tokens.at(-1) ?? "";
  const ask = async () => ({ selection, page: await list({ selection, page_size: PAGE_SIZE, page_token }) });
  const { answer, error, reload } = useAnswer(ask, [key, page_token], { after_ms: TYPING_MS });
  useListener(document, "stale", reload);
  if (error || !answer) return error ? html`<${ErrorLine} error=${error} />` : html`<p class="hint">Loading …</p>`;
  const next = answer.page.next_page_token;
  /** @param {string} name @param {string[]} wanted */
  function turn(name, wanted) {
    /** @param {{ currentTarget: HTMLElement }} event */
    function onClick({ currentTarget }) {
      currentTarget.closest("dialog")?.querySelector("h2")?.focus();
      currentTarget.closest("dialog")?.scrollTo(0, 0);
      setTurned({ key, tokens: wanted });
    }
    return html`<button type="button" onClick=${onClick}>${name}</button>`;
  }
  return html`<${Reloading} value=${reload}>${show(answer.page, answer.selection)}<//>
    <div class="actions">
      ${tokens.length > 0 && turn("Previous", tokens.slice(0, -1))}
      ${next ? turn("Next", [...new Set([...tokens, next])]) : null}
    </div>`;
}

/** @param {ProtoInput.MqttClientSelection} selection */
async function deleteClients(selection) {
  const { deleted_count } = await call("MqttService/DeleteMqttClients", { selection });
  toast(`Deleted ${counted(deleted_count, "session")}.`);
}

/** @param {Proto.MqttClient} client */
function clientRow({ client_id, user, address, connected, away_since_unix_nano, subscription_count, queued_count }) {
  const about = [
    connected ? "Connected" : `Away since ${since(millisecondsOf(away_since_unix_nano))}`,
    address,
    user && `user ${user}`,
    subscription_count && counted(subscription_count, "subscription"),
    queued_count && `${count(queued_count)} queued`,
  ];
  const lost = "Its subscriptions and queued messages are deleted.";
  const present = async () =>
    (await call("MqttService/ListMqttClients", { selection: { client_id, user } })).clients[0]?.connected;
  const premise = connected ? undefined : { what: "This client is back, or it", shown: false, present };
  return html`<${Item} key=${`${user}\0${client_id}`} name=${client_id} about=${about.filter(Boolean).join(" · ")}>
    <${DeleteButton} verb="Delete" what=${client_id} premise=${premise}
      onConfirm=${() => deleteClients({ client_id, user })}
      text=${connected ? `${lost} It loses its connection, and may connect again.` : lost} />
  <//>`;
}

export function ClientsDialog() {
  const form = useForm({ search: "", away: "" });
  const { search, away } = form.values;
  const pages = usePages(
    { search: search.trim(), ...(away ? { away_seconds: away } : {}) },
    (request) => call("MqttService/ListMqttClients", request),
    ({ clients, matched_count, away_count }, selection) => {
      const what = `${counted(away_count, "session")} of absent clients`;
      const deleteAll = html`<${DeleteButton} verb="Delete" what=${what} label="Delete the ${count(away_count)} away"
        text="Their subscriptions and queued messages are deleted. Connected clients and readings stay."
        onConfirm=${() => deleteClients({ away_seconds: "0", ...selection })} />`;
      return html`<div class="matched">
          <p role="status">${counted(matched_count, "client")}</p>${away_count > 1 && deleteAll}
        </div>
        <${Items} rows=${clients.map(clientRow)} />`;
    },
  );
  return html`<${Dialog} title="MQTT clients"><div class="form">
    <${FormContext} value=${form}>
      <${Field} name="search" label="Search" type="search" placeholder="Client id, user or address" />
      <${Select} name="away" label="Show" choices=${AWAY} />
    <//>
    ${pages}
  </div><//>`;
}

/** @param {ProtoInput.RetainedSelection} selection */
async function deleteRetained(selection) {
  let total = 0;
  let answer;
  do {
    answer = await call("MqttService/DeleteRetained", { selection });
    total += answer.deleted_count;
  } while (answer.remaining_count);
  toast(`Deleted ${counted(total, "retained message")}.`);
}

const RETAINED_TEXT =
  "Subscribers get an empty message. If it announced a device, Home Assistant forgets that. Readings stay.";

/** @param {Proto.RetainedMessage} message */
const retainedRow = ({ topic, payload_start }) =>
  html`<${Item} key=${topic} name=${topic} about=${text(payload_start, PAYLOAD_LETTERS)}>
    <${DeleteButton} verb="Delete" what=${topic} text=${RETAINED_TEXT}
      warnOf=${{ delete_retained: { filter: topic } }} onConfirm=${() => deleteRetained({ filter: topic })} />
  <//>`;

export function RetainedDialog() {
  const form = useForm({ search: "" });
  const typed = form.values.search.trim();
  /** @param {Proto.RetainedBranch} branch */
  const branchButton = ({ filter, count: size }) =>
    html`<button type="button" key=${filter} onClick=${() => form.set({ search: filter })}>
      ${breakable(filter)} <span class="hint">${count(size)}</span>
    </button>`;
  const pages = usePages(
    /[+#]/.test(typed) ? { filter: typed, search: "" } : { filter: "", search: typed },
    (request) => call("MqttService/ListRetained", request),
    ({ messages, matched_count, matched_bytes, branches }, selection) => {
      const wanted = selection.filter || selection.search;
      const what = `${counted(matched_count, "retained message")} matching ${wanted}`;
      const label = Number(matched_count) === 1 ? "Delete it" : `Delete these ${count(matched_count)}`;
      const deleteAll = html`<${DeleteButton} verb="Delete" what=${what} label=${label}
        text=${RETAINED_TEXT} warnOf=${{ delete_retained: selection }} onConfirm=${() => deleteRetained(selection)} />`;
      return html`<div class="matched">
          <p role="status">${counted(matched_count, "message")}, ${bytes(Number(matched_bytes))}</p>
          ${wanted && matched_count > 1 ? deleteAll : null}
        </div>
        ${branches.length > 0 && html`<div class="branches">${branches.map(branchButton)}</div>`}
        <${Items} rows=${messages.map(retainedRow)} />`;
    },
  );
  return html`<${Dialog} title="Retained messages"><div class="form">
    <${FormContext} value=${form}>
      <${Field} name="search" label="Search" type="search" hint="A part of a topic, or a filter such as rtl_433/#." />
    <//>
    ${pages}
  </div><//>`;
}
