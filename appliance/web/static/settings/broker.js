// The cluster's MQTT broker, its users, and the user's own broker.

import { call, refuseStale } from "../call.js";
import { AloneChoice, addUser, switchBrokerOn } from "../connect/credentials.js";
import { checkFilters } from "../connect/filters.js";
import { count } from "../format.js";
import { confirm, FormDialog, openDialog, showOnce } from "../ui/dialogs.js";
import { Field, linesOf, sentence } from "../ui/forms.js";
import { Copyable, Warning } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { ClientsDialog, RetainedDialog } from "./broker-lists.js";
import { ChangeButton, DeleteButton, Item, Items, section } from "./section.js";

/** @import { Proto } from "#api" */

/** @param {string} title @param {string} submit @param {boolean} alone @param {boolean} isOn */
function askAlone(title, submit, alone, isOn) {
  /** @param {{ alone: boolean }} values */
  async function save(values) {
    const { settings } = await call("MqttService/GetBroker");
    refuseStale("The broker", isOn, Boolean(settings?.on));
    await switchBrokerOn(values);
  }
  return openDialog(html`<${FormDialog} title=${title} submit=${submit} values=${{ alone }} onSubmit=${save}>
    <${AloneChoice} />
  <//>`);
}

/** @param {boolean} alone */
function aloneRow(alone) {
  const name = "Without a majority";
  const about = alone ? "The last node acknowledges messages alone." : "No message is acknowledged.";
  return html`<${Item} name=${name} about=${about}>
    <${ChangeButton} aria-label="Change what happens without a majority"
      onPress=${() => askAlone(name, "Save", alone, true)}>Change<//>
  <//>`;
}

/** @param {Proto.GetBrokerResponse} broker */
function brokerRow({ settings, node }) {
  if (!settings?.on)
    return html`<${Item} name="The cluster's broker" about="Off.">
      <${ChangeButton} onPress=${() => askAlone("Enable the broker?", "Enable", false, false)}>Enable<//>
    <//>`;
  const text = "All its devices lose their connection. Users and retained messages stay.";
  async function onConfirm() {
    const broker = await call("MqttService/GetBroker");
    return call("MqttService/SetBroker", { settings: { ...broker.settings, on: false, anonymous: false } });
  }
  const ask = () => confirm("Disable the broker?", text, { action: "Disable", onConfirm });
  const about = [
    node ? `On, at ${node}.` : "On.",
    settings.anonymous && "Clients need no login.",
    settings.topics.length && `It stores only ${[...settings.topics, ...settings.added_topics].join(", ")}`,
    !settings.topics.length &&
      settings.added_topics.length &&
      `It also stores the text of ${settings.added_topics.join(", ")}`,
  ];
  return html`<${Item} name="The cluster's broker" about=${about.filter(Boolean).join(" ")}>
    <${ChangeButton} onPress=${ask}>Disable<//>
  <//>`;
}

/** @param {string} prefix */
function discoveryRow(prefix) {
  /** @param {{ prefix: string }} values */
  async function onSubmit(values) {
    refuseStale("The prefix", prefix, (await call("MqttService/GetDiscoveryPrefix")).prefix);
    return call("MqttService/SetDiscoveryPrefix", values);
  }
  const ask = () =>
    openDialog(html`<${FormDialog} title="Discovery" values=${{ prefix }} onSubmit=${onSubmit}>
      <${Field} name="prefix" label="Another prefix"
        hint="The discovery prefix of your devices, if it is not homeassistant. Names and units from an earlier one are removed." />
    <//>`);
  const prefixes = ["homeassistant", "tasmota/discovery", prefix].filter(Boolean).join(", ");
  return html`<${Item} name="Discovery" about="Names and units are read under ${prefixes}">
    <${ChangeButton} aria-label="Set prefix of discovery" onPress=${ask}>Set prefix<//>
  <//>`;
}

/** @param {Proto.BrokerStatus} status */
function listRows({ connection_count, persistent_session_count, retained_count }) {
  /** @param {string} name @param {string} about @param {unknown} List */
  const row = (name, about, List) =>
    html`<${Item} name=${name} about=${about}>
      <${ChangeButton} aria-label="Show ${name.toLowerCase()}"
        onPress=${() => openDialog(html`<${List} />`).then(() => true)}>Show<//>
    <//>`;
  const [connections, sessions, retained] = [connection_count, persistent_session_count, retained_count].map((each) =>
    count(Number(each)),
  );
  return [
    row("Clients", `Connections: ${connections}. Persistent sessions: ${sessions}.`, ClientsDialog),
    row("Retained messages", `Topics: ${retained}.`, RetainedDialog),
  ];
}

export const BrokerSection = section(
  "MQTT",
  () =>
    Promise.all([
      call("MqttService/GetBroker"),
      call("MqttService/GetMqttSource"),
      call("MqttService/GetDiscoveryPrefix"),
    ]),
  ([broker, { url }, { prefix }]) =>
    html`<ul class="items">
        ${brokerRow(broker)}
        ${broker.settings?.on && aloneRow(broker.settings.acknowledge_alone)}
        ${broker.status?.serving && listRows(broker.status)}
        <${Item} name="Your own broker" about=${url ? `The cluster reads ${url}` : "None is set here."}>
          <a class="link-button" href="#/connect?with=mosquitto">${url ? "Change" : "Set up"}</a>
        <//>
        ${discoveryRow(prefix)}
      </ul>
      ${broker.status?.problems.map((problem) => html`<${Warning}><p>${sentence(problem)}</p><//>`)}`,
);

/** @param {Proto.MqttUser} user */
function describeUser({ publish, subscribe }) {
  if (!publish.length && !subscribe.length) return "All topics.";
  if (publish.join() === subscribe.join()) return `Topics ${publish.join(", ")}`;
  const rights = [
    publish.length && `Publishes ${publish.join(", ")}`,
    subscribe.length && `Subscribes to ${subscribe.join(", ")}`,
  ];
  return rights.filter(Boolean).join(". ");
}

async function askForUser() {
  const values = { name: "", password: "", publish: "" };
  /** @param {typeof values} typed */
  async function make({ name, password, publish }) {
    const filters = linesOf(publish);
    const secret = await addUser(name.trim(), { publish: filters, subscribe: filters }, password || undefined);
    return { name: name.trim(), secret: !password && secret };
  }
  const user = await openDialog(html`<${FormDialog} title="Add an MQTT user" submit="Make the user"
      values=${values} onSubmit=${make}>
    <${Field} name="name" label="Name" required />
    <${Field} name="password" label="Password" type="password" autocomplete="new-password"
      hint="The one that your devices have. Leave it empty to have one made." />
    <${Field} name="publish" label="Topics" multiline check=${checkFilters}
      hint="One filter in a line, such as tele/#. Leave it empty for all topics." />
  <//>`);
  if (user?.secret)
    showOnce(
      "The new user",
      html`<p>Copy its password now. It is not shown again.</p>
        <${Copyable} label="User" text=${user.name} />
        <${Copyable} label="Password" text=${user.secret} />`,
    );
  return user;
}

/** @param {string} name */
const findUser = async (name) => (await call("MqttService/ListMqttUsers")).users.find((user) => user.name === name);

/** @param {Proto.MqttUser} user */
const userRow = (user) =>
  html`<${Item} key=${user.name} name=${user.name} about=${describeUser(user)}>
    <${DeleteButton} verb="Revoke" what=${user.name}
      premise=${{ what: "This user", shown: user, present: () => findUser(user.name) }}
      text="Its devices lose their connection at once. Their readings stay."
      onConfirm=${() => call("MqttService/DeleteMqttUser", { name: user.name })} />
  <//>`;

export const UsersSection = section(
  "MQTT users",
  () => call("MqttService/ListMqttUsers"),
  ({ users }) =>
    html`<${Items} rows=${users.map(userRow)} empty="No user yet. Devices need one at the cluster's broker." />
      <div class="actions"><${ChangeButton} onPress=${askForUser}>Add an MQTT user<//></div>`,
);
