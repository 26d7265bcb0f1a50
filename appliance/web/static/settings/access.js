// Who may use the cluster: the logins of browsers, and the tokens of programs.

import { CallError, call, millisecondsOf } from "../call.js";
import { addToken } from "../connect/credentials.js";
import * as format from "../format.js";
import { loginCommand, refreshSession, session } from "../session.js";
import { FormDialog, openDialog, showOnce } from "../ui/dialogs.js";
import { Field, FieldError, Select, sentence, useForm } from "../ui/forms.js";
import { Copyable, Warning } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { addDisplay } from "./display.js";
import { ChangeButton, DeleteButton, Item, Items, section } from "./section.js";

/** @import { Proto } from "#api" */

// A token that is this new is being typed into its program.
const NEW_MS = 3600e3;
const SEVERAL = "Separate several with commas. Write [,] for a comma in a name.";
const RIGHTS = [
  ["write", "write readings"],
  ["read", "read readings"],
  ["write read", "write and read readings"],
  ["", "use no readings"],
];
const KEY_RIGHTS = [
  ["", "use no keys"],
  ["key_read", "read keys"],
  ["key_read key_write", "read and change keys"],
];

/** @param {string} [nano] */
const day = (nano) => new Date(millisecondsOf(nano)).toLocaleDateString(undefined, { dateStyle: "medium" });

/** @param {Proto.Token} token */
function describeToken({ rights, created_unix_nano }) {
  /** @type {(verb: string, globs: string[] | undefined, what: string) => unknown} */
  const may = (verb, globs, what) =>
    globs?.length && `${verb} ${globs.includes("*") ? `all ${what}` : `${what} ${globs.join(", ")}`}`;
  const all = [
    rights?.operator && "runs the cluster",
    may("writes", rights?.write, "series"),
    may("reads", rights?.read, "series"),
    rights?.mute && "mutes their alarms",
    may("writes", rights?.key_write, "keys"),
    may("reads", rights?.key_read, "keys"),
  ];
  const end = Number(rights?.expires_unix_nano) ? ` Ends ${day(rights?.expires_unix_nano)}.` : "";
  return `${sentence(all.filter(Boolean).join("; ") || "has no rights")} Made ${day(created_unix_nano)}.${end}`;
}

/** @param {Proto.Token} token @param {string} knownSince @param {string[]} silentPeers */
function describeUse({ use, created_unix_nano }, knownSince, silentPeers) {
  if (!use) {
    const isNewer = Number(created_unix_nano) >= Number(knownSince);
    const since = isNewer ? "it was made" : format.since(millisecondsOf(knownSince));
    const doubt = silentPeers.length > 0 ? `, but it may have been used at ${format.list(silentPeers)}` : "";
    return html`<span class="use unused">No use seen since ${since}${doubt}.</span>`;
  }
  const when = (/** @type {string} */ nano) => format.since(millisecondsOf(nano));
  return html`<span class="use">
      Last used ${when(use.last_unix_nano)} from ${use.address}${use.client && `, by ${use.client}`}.
    </span>
    ${use.refusal ? html`<span class="use">Last refused ${when(use.refusal_unix_nano)}: ${use.refusal}</span>` : null}`;
}

/** Return the patterns of a field. A comma in brackets belongs to its pattern. @param {string} text */
const patternsOf = (text) => [...new Set(text.split(/,(?![^[]*\])/).flatMap((part) => part.trim() || []))];

/** @param {string} text */
const checkPatterns = (text) => !patternsOf(text).length && "Fill this in.";

function TokenDialog() {
  const form = useForm({ name: "", may: "write", series: "*", mayKeys: "", keys: "*" });
  const { name, may, series, mayKeys, keys } = form.values;
  /** @param {string} kinds @param {string} typed */
  const granted = (kinds, typed) => (kinds ? kinds.split(" ").map((kind) => [kind, patternsOf(typed)]) : []);
  async function make() {
    if (!may && !mayKeys) throw new FieldError("may", "Allow it readings or keys.");
    try {
      return await addToken(name.trim(), Object.fromEntries([...granted(may, series), ...granted(mayKeys, keys)]));
    } catch (failure) {
      if (!(failure instanceof CallError && failure.field.startsWith("rights."))) throw failure;
      throw new FieldError(failure.field.startsWith("rights.key_") ? "keys" : "series", sentence(failure.description));
    }
  }
  const seriesField = html`<${Field} name="series" label="Of these series" required check=${checkPatterns}
    hint="* is all of them. balcony/* is one sensor. ${SEVERAL}" />`;
  const keysField = html`<${Field} name="keys" label="Of these keys" required check=${checkPatterns}
    hint="* is all of them. pump/* is those that begin with pump/. ${SEVERAL}" />`;
  return html`<${FormDialog} title="Add a token" submit="Make the token" form=${form} onSubmit=${make}>
    <${Field} name="name" label="Name" required />
    <${Select} name="may" label="It may" choices=${RIGHTS} />
    ${may ? seriesField : null}
    <${Select} name="mayKeys" label="Keys" choices=${KEY_RIGHTS} />
    ${mayKeys ? keysField : null}
  <//>`;
}

async function askForToken() {
  const token = await openDialog(html`<${TokenDialog} />`);
  if (token)
    showOnce(
      "The new token",
      html`<p>Copy it now. It is not shown again.</p><${Copyable} label="Token" text=${token} />`,
    );
  return token;
}

/** Return the premise that a token's name has not gone to a new one. @param {Proto.Token} token */
function sameToken({ name, created_unix_nano }) {
  const present = async () =>
    (await call("AccessService/ListTokens")).tokens.find((each) => each.name === name)?.created_unix_nano;
  return { what: "This token", shown: created_unix_nano, present };
}

/** @param {Proto.Token} token @param {string} knownSince @param {string[]} silentPeers */
const tokenRow = (token, knownSince, silentPeers) =>
  html`<${Item} key=${token.name} name=${token.name}
      about=${[describeToken(token), describeUse(token, knownSince, silentPeers)]}>
    <${DeleteButton} verb="Revoke" what=${token.name} premise=${sameToken(token)}
      text="Programs with this token are refused at once. Their readings stay."
      onConfirm=${() => call("AccessService/RevokeToken", { name: token.name })} />
  <//>`;

export const TokensSection = section(
  "Tokens",
  () => call("AccessService/ListTokens", { with_use: true }),
  ({ tokens, use_known_since_unix_nano: since, silent_peers }) => {
    const unused = tokens.filter((token) => !token.use);
    const used = tokens.filter((token) => token.use);
    const rows = [...unused, ...used].map((token) => tokenRow(token, since, silent_peers));
    const missing = `The uses at ${format.list(silent_peers)} are missing: no answer came.`;
    const known = format.since(millisecondsOf(since));
    const caveats = html`<p class="hint">
        Unused ones come first. Uses before ${known}, when a node last started or left, may be missing.
      </p>
      ${silent_peers.length > 0 && html`<${Warning}><p>${missing}</p><//>`}`;
    return html`${rows.length > 0 && caveats}
      <${Items} rows=${rows} empty="No token yet. Programs need one to write or read by HTTP and gRPC." />
      <div class="actions"><${ChangeButton} onPress=${askForToken}>Add a token<//></div>`;
  },
  ({ tokens }) => tokens.some((token) => !token.use && Date.now() - millisecondsOf(token.created_unix_nano) < NEW_MS),
);

/** @param {Proto.Login} login */
function describeLogin({ created_unix_nano, last_used_unix_nano }) {
  const [began, used] = [created_unix_nano, last_used_unix_nano].map((nano) =>
    new Date(millisecondsOf(nano)).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" }),
  );
  return `began ${began} · last used ${used}`;
}

/** Return a display's name, or else the kind of the browser. @param {Proto.Login} login */
export const nameOfLogin = (login) => (login.read_only ? login.name : login.browser || login.name);

/** @param {Proto.Login} login @param {boolean} isLink */
function loginRow(login, isLink) {
  const use = isLink ? "its link was not opened yet" : describeLogin(login);
  const isOwn = login.id === session.login_id;
  const name = nameOfLogin(login);
  const other = [login.name, login.browser].find((each) => each !== name);
  const about = [
    isOwn && "This browser",
    other,
    login.read_only && (login.may_mute ? "reads and mutes alarms" : "only reads"),
    use,
  ];
  const ending = isOwn
    ? `This browser is logged out. “${loginCommand()}” lets it in again.`
    : `That browser ${session.required ? "is logged out" : "loses its login"} at once.`;
  const stillOpen = session.required ? "" : " But it can keep looking, because this node requires no login for that.";
  const text = isLink ? "Its link stops working at once." : ending + stillOpen;
  const present = async () => (await call("LoginService/ListLogins")).links.some(({ id }) => id === login.id);
  const premise = isLink ? { what: "This link was opened, or it", shown: true, present } : undefined;
  async function end() {
    await call("LoginService/EndLogin", { id: login.id });
    if (isOwn) await refreshSession();
  }
  return html`<${Item} key=${login.id} name=${name} about=${about.filter(Boolean).join(" · ")}>
    <${DeleteButton} verb="Revoke" what="the login of ${name}" action="Revoke the login" text=${text}
      premise=${premise} onConfirm=${end} />
  <//>`;
}

export const LoginsSection = section(
  "Logins",
  () => call("LoginService/ListLogins"),
  ({ logins, links }) => {
    const rows = [...logins.map((login) => loginRow(login, false)), ...links.map((link) => loginRow(link, true))];
    return html`<${Items} rows=${rows} />
      <p class="hint">The last use may be up to an hour later than shown. For another browser of an owner, run <code>${loginCommand()}</code> on a node.</p>
      <div class="actions"><${ChangeButton} onPress=${addDisplay}>Add a display<//></div>`;
  },
  ({ links }) => links.length > 0,
);
