// The form for the user's own broker, which the cluster reads.

import { call } from "../call.js";
import { checkPremise, confirm } from "../ui/dialogs.js";
import { Checkbox, Field, FieldError, Form, linesOf, Row, useForm } from "../ui/forms.js";
import { useAnswer } from "../ui/hooks.js";
import { Button, Card, ErrorLine, toast } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { warningsOf } from "../ui/warnings.js";
import { checkFilters } from "./filters.js";
import { splitAddress } from "./addresses.js";
import { ArrivalList, useArrivals, useSender } from "./arrivals.js";
import { PROGRAMS } from "./programs.js";

/** @import { Proto } from "#api" */

const PORTS = { plain: "1883", encrypted: "8883" };
const KNOWN = Object.values(PROGRAMS).flatMap(({ title, filter }) => (filter ? [{ title, filter }] : []));
const FILTERS = KNOWN.map(({ filter }) => filter);
const WAITING = "Waiting for the first message. It shows here, or why there is none.";

/** @param {string} text */
const checkHost = (text) => !/^([\w.-]+|\[[\da-f:]+\])$/i.test(text.trim()) && "Give only a name or an IP address.";

export function SourceGuide() {
  const only = useSender("source");
  const ask = () => call("MqttService/GetMqttSource");
  const { answer: stored, error, reload } = useAnswer(ask);
  return html`<${Card} title="1. Name your broker">
      <p>The cluster reads your broker as one more client. No device needs a change.</p>
      ${stored && html`<${SourceForm} key=${stored.index} stored=${stored} onChange=${reload} />`}
    <//>
    <${ErrorLine} error=${error} />
    ${stored?.url ? html`<${SourceArrivals} only=${only} />` : null}`;
}

/** @param {{ only: ReturnType<typeof useSender> }} props */
function SourceArrivals({ only }) {
  const { answer, error } = useArrivals();
  return html`<${ErrorLine} error=${error} />
    <${Card} title="2. See it arrive"><${ArrivalList} arrivals=${answer} only=${only} empty=${WAITING} /><//>`;
}

/**
 * The host has the name `url`, so that it shows a refusal of that field.
 * @param {{ stored: Proto.GetMqttSourceResponse, onChange: () => unknown }} props
 */
function SourceForm({ stored, onChange }) {
  const [scheme, address = `:${PORTS.plain}`] = stored.url.split("://");
  const form = useForm({
    url: splitAddress(address).host,
    port: splitAddress(address).port,
    user: stored.user,
    password: "",
    isEncrypted: scheme === "mqtts",
    ca_pem: stored.ca_pem,
    topics: stored.topics.filter((topic) => !FILTERS.includes(topic)).join("\n"),
    ...Object.fromEntries(FILTERS.map((filter) => [filter, stored.topics.includes(filter)])),
  });
  const { url: host, port, user, password, isEncrypted, ca_pem } = form.values;
  function checkPassword() {
    if (password) return !user && "A password needs a user.";
    return stored.user && user === stored.user && "Type the password again.";
  }
  /** @param {boolean} isOn */
  const followTls = (isOn) =>
    Object.values(PORTS).includes(port) && form.set({ port: isOn ? PORTS.encrypted : PORTS.plain });
  const present = () => call("MqttService/GetMqttSource").then(settingOf);
  const premise = { what: "This setting", shown: settingOf(stored), present };
  /** @param {Record<string, unknown>} isTicked */
  async function save(isTicked) {
    const topics = [...new Set([...FILTERS.filter((filter) => isTicked[filter]), ...linesOf(form.values.topics)])];
    if (!topics.length) throw new FieldError("topics", "Tick what you own, or name a topic.");
    const login = user && `${[user, password].filter(Boolean).map(encodeURIComponent).join(":")}@`;
    const url = `${isEncrypted ? "mqtts" : "mqtt"}://${login}${host.trim()}:${port}`;
    const warnings = stored.url ? await warningsOf({ change_topics: { before: stored.topics, after: topics } }) : [];
    const text = "The readings so far stay.";
    if (warnings.length && !(await confirm("Stop storing these topics?", text, { action: "Save", warnings }))) return;
    await checkPremise(premise);
    await call("MqttService/SetMqttSource", { url, topics, ca_pem: isEncrypted ? ca_pem : "" });
    toast("Saved. The cluster connects to your broker.");
    await onChange();
  }
  const stop = () =>
    confirm("Stop reading this broker?", "Its messages are no longer stored. The readings so far stay.", {
      action: "Stop reading",
      premise,
      onConfirm: () => call("MqttService/DeleteMqttSource").then(onChange),
    });
  const buttons = stored.url ? html`<${Button} class="danger" onPress=${stop}>Stop reading<//>` : null;
  const caHint = "As PEM. Leave it empty for a certificate from a public CA.";
  return html`<${Form} form=${form} onSubmit=${save}
    submit=${stored.url ? "Save" : "Read this broker"} buttons=${buttons}>
    <${Row}>
      <${Field} name="url" label="Host" required placeholder="192.168.1.20" check=${checkHost} />
      <${Field} name="port" label="Port" required type="number" min="1" max="65535" />
    <//>
    <${Row}>
      <${Field} name="user" label="User" />
      <${Field} name="password" label="Password" type="password" autocomplete="new-password" check=${checkPassword}
        hint=${stored.user && "Type it again to save a change."} />
    <//>
    <${Checkbox} name="isEncrypted" label="It uses TLS" onChange=${followTls} />
    ${isEncrypted && html`<${Field} name="ca_pem" label="Its CA certificate" multiline hint=${caHint} />`}
    <fieldset class="topics">
      <legend>What sends to it</legend>
      ${KNOWN.map(({ title, filter }) => html`<${Checkbox} name=${filter} label=${title} hint=${filter} />`)}
    </fieldset>
    <${Field} name="topics" label="Other topics" multiline check=${checkFilters}
      hint="One filter in a line, such as garden/#." />
  <//>`;
}

/** @param {Proto.GetMqttSourceResponse} source */
const settingOf = ({ url, user, topics, ca_pem }) => [url, user, topics, ca_pem];
