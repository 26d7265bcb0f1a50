// Keys: the settings that the owner's programs follow, and their locks. Each change is conditional on what was shown.

import { call, conditionally } from "../call.js";
import * as format from "../format.js";
import { isOwner } from "../session.js";
import { FormDialog, openDialog, showOnce } from "../ui/dialogs.js";
import { Field, FieldError, FormContext, useForm } from "../ui/forms.js";
import { useAnswer } from "../ui/hooks.js";
import { Card, ErrorLine, OwnerNotice } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { nameOfLogin } from "./access.js";
import { ChangeButton, DeleteButton, Item, Items, Reloading } from "./section.js";

/** @import { Proto } from "#api" */

const LISTED_MAX = 100;
const LISTED_BYTES_MAX = 1024;
const SHOWN_CHARACTERS_MAX = 200;
// In base64, this fits into the 64 KiB of a page's request.
const EDITED_BYTES_MAX = 45_000;
const BY_COMMAND = "Use “raftberry kv put” or a program.";

/** Return a value as text, or null if it is binary. @param {string} base64 */
function textOf(base64) {
  const bytes = Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    return /(?![\t\n\r])\p{Cc}/u.test(text) ? null : text;
  } catch {
    return null;
  }
}

/** @param {string} text */
function encoded(text) {
  const bytes = new TextEncoder().encode(text);
  if (bytes.length > EDITED_BYTES_MAX) throw new FieldError("value", `This is too long for a form. ${BY_COMMAND}`);
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

const changedMeanwhile = () =>
  new Error("This key was changed or deleted meanwhile, so nothing was done. Cancel to see how it is now.");

/** @param {Proto.KeyValue} entry */
const expiryOf = ({ ttl_seconds }) =>
  Number(ttl_seconds) ? `Expires ${format.duration(Number(ttl_seconds))} after its last change.` : "";

/** @param {string} caller @param {Proto.Login[]} logins */
function nameOfCaller(caller, logins) {
  if (!caller.startsWith("login:")) return caller;
  const login = logins.find(({ id }) => caller === `login:${id}`);
  return login ? nameOfLogin(login) : "a browser whose login has ended";
}

/** @param {Proto.KeyValue} entry @param {Proto.Login[]} logins */
function lastChangeOf({ changed_unix_nano, changed_by }, logins) {
  if (!Number(changed_unix_nano)) return "";
  const by = changed_by && ` by ${nameOfCaller(changed_by, logins)}`;
  return `Changed ${format.when(Number(changed_unix_nano) / 1e6)}${by}. `;
}

/** @param {string} prefix */
function add(prefix) {
  /** @param {{ key: string, value: string }} typed */
  const save = ({ key, value }) =>
    conditionally(
      call("KeyValueService/Put", { key: key.trim(), value: encoded(value), if_mod_revision: "0" }),
      new FieldError("key", "This key exists. Change it in the list."),
    );
  return openDialog(html`<${FormDialog} title="Add a key" values=${{ key: prefix, value: "" }} onSubmit=${save}>
    <${Field} name="key" label="Key" required hint="Such as pump/limit." />
    <${Field} name="value" label="Value" multiline />
  <//>`);
}

/** Return why a form would spoil a value, or "". @param {string} base64 */
function refusalReasonOf(base64) {
  const text = textOf(base64);
  if (text === null) return "Its value is binary, and a form would spoil it.";
  if (text.includes("\r")) return "Its value has carriage returns, which a form would remove.";
  return atob(base64).length > EDITED_BYTES_MAX ? "Its value is too long for a form." : "";
}

/** @param {Proto.KeyValue} listed */
async function change(listed) {
  const { key } = listed;
  const entry = listed.omitted_value_bytes ? (await call("KeyValueService/Get", { key })).key_value : listed;
  if (!entry) return true;
  const reason = refusalReasonOf(entry.value);
  if (reason) return showOnce(`Change ${key}`, html`<p>${reason} ${BY_COMMAND}</p>`);
  const kept = { key, if_mod_revision: entry.mod_revision, ttl_seconds: entry.ttl_seconds };
  const save = (/** @type {{ value: string }} */ { value }) =>
    conditionally(call("KeyValueService/Put", { ...kept, value: encoded(value) }), changedMeanwhile());
  await openDialog(html`<${FormDialog} title="Change ${key}" values=${{ value: textOf(entry.value) }} onSubmit=${save}>
    <${Field} name="value" label="Value" multiline hint=${expiryOf(entry)} />
  <//>`);
  // Also after a conflict, the list must show the present value.
  return true;
}

/** @param {Proto.KeyValue} entry */
function describeValue({ value, omitted_value_bytes }) {
  if (omitted_value_bytes) return `A long value of ${format.counted(omitted_value_bytes, "byte")}. `;
  const text = textOf(value);
  if (text === null) return `Binary, ${format.counted(atob(value).length, "byte")}. `;
  if (!text) return "Empty. ";
  const shown = text.length > SHOWN_CHARACTERS_MAX ? `${text.slice(0, SHOWN_CHARACTERS_MAX)}…` : text;
  return html`<span class="key-value">${shown}</span>`;
}

/** @param {Proto.KeyValue} entry */
function lockRow({ key, lock_holder, create_revision, created_unix_nano, ttl_seconds }) {
  // Each renewal changes the mod_revision. The create_revision stays while the holder does.
  const request = { conditions: [{ key, create_revision }], deletes: [key] };
  const remove = () => conditionally(call("KeyValueService/Transact", request), changedMeanwhile());
  const since = Number(created_unix_nano) ? ` since ${format.when(Number(created_unix_nano) / 1e6)}` : "";
  const about = [
    html`<span class="key-value"><span class="pill lead">lock</span> Held by ${lock_holder}${since}</span>`,
    `If the holder dies, the lock is free after ${format.duration(Number(ttl_seconds))}.`,
  ];
  const text =
    `A waiting program starts at once, while ${lock_holder} continues until its next renewal. ` +
    "Both may act at the same time. Stop the holder instead, which releases the lock.";
  return html`<${Item} key=${key} name=${key} about=${about}>
    <${DeleteButton} verb="Delete" what="the lock ${key}" action="Delete the lock" text=${text} onConfirm=${remove} />
  <//>`;
}

/** @param {Proto.KeyValue} entry @param {Proto.Login[]} logins */
function keyRow(entry, logins) {
  if (entry.lock_holder) return lockRow(entry);
  const { key, mod_revision } = entry;
  const remove = () =>
    conditionally(call("KeyValueService/Delete", { key, if_mod_revision: mod_revision }), changedMeanwhile());
  const about = [describeValue(entry), `Revision ${mod_revision}. ${lastChangeOf(entry, logins)}${expiryOf(entry)}`];
  return html`<${Item} key=${key} name=${key} about=${about}>
    <${ChangeButton} aria-label="Change ${key}" onPress=${() => change(entry)}>Change<//>
    <${DeleteButton} verb="Delete" what=${key} text="Programs that follow this key learn of it at once."
      onConfirm=${remove} />
  <//>`;
}

function KeyList() {
  const form = useForm({ prefix: "" });
  const { prefix } = form.values;
  async function list() {
    const request = { prefix, limit: LISTED_MAX + 1, value_bytes_max: LISTED_BYTES_MAX };
    const parts = await call("KeyValueService/List", request);
    const { logins } = await call("LoginService/ListLogins");
    return parts.flatMap((part) => part.key_values).map((entry) => keyRow(entry, logins));
  }
  const { answer, error, reload } = useAnswer(list, [prefix], { every_ms: 3000, after_ms: 200 });
  const isCut = answer && answer.length > LISTED_MAX;
  const empty = prefix ? "No key begins like this." : "No key yet.";
  return html`<${Card} title="Settings and locks of your programs">
    <div class="form">
      <${FormContext} value=${form}>
        <${Field} name="prefix" label="Keys that begin with" type="search"
          hint=${isCut && `Only the first ${LISTED_MAX} are shown. Type more of a name.`} />
      <//>
      <${ErrorLine} error=${error} />
      <${Reloading} value=${reload}>
        <div class="actions"><${ChangeButton} onPress=${() => add(prefix)}>Add a key<//></div>
        ${answer && html`<${Items} rows=${answer.slice(0, LISTED_MAX)} empty=${empty} />`}
      <//>
    </div>
  <//>`;
}

export default function KeysPage() {
  return html`<div class="keys">
    <h1>Keys</h1>
    ${isOwner() ? html`<${KeyList} />` : html`<${OwnerNotice} purpose="see and change keys" />`}
  </div>`;
}
