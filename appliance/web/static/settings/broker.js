// @ts-nocheck
// The cluster's MQTT broker, its users, and the user's own broker.

import { call } from "../call.js";
import { addUser, switchBrokerOn } from "../connect/credentials.js";
import { linesOf, refusedAt, sentence, warning } from "../connect/parts.js";
import { h } from "../dom.js";
import { button, confirm, copyable, field, formDialog } from "../forms.js";
import { actions, asking, item, items, showOnce } from "./parts.js";

function describeUser({ publish, subscribe }) {
  if (!publish.length && !subscribe.length) return "All topics.";
  if (publish.join() === subscribe.join()) return `Topics ${publish.join(", ")}`;
  return [
    publish.length && `Publishes ${publish.join(", ")}`,
    subscribe.length && `Subscribes to ${subscribe.join(", ")}`,
  ]
    .filter(Boolean)
    .join(". ");
}

async function askForUser() {
  const name = field("Name", { required: true });
  const password = field("Password", {
    type: "password",
    autocomplete: "new-password",
    hint: "The one that your devices have. Leave it empty to have one made.",
  });
  const topics = field("Topics", {
    multiline: true,
    hint: "One filter in a line, such as tele/#. Leave it empty for all topics.",
  });
  let secret;
  async function onSubmit() {
    const filters = linesOf(topics.value);
    const adding = addUser(name.value.trim(), { publish: filters, subscribe: filters }, password.value || undefined);
    secret = await refusedAt({ name, password, publish: topics }, adding);
  }
  const isMade = await formDialog("Add an MQTT user", [name, password, topics], { submit: "Make the user", onSubmit });
  if (isMade && !password.value)
    showOnce(
      "The new user",
      "Copy its password now. It is not shown again.",
      copyable("User", name.value.trim()),
      copyable("Password", secret),
    );
  return isMade;
}

function brokerRow({ settings, node, status }, reload) {
  if (!settings.on)
    return item(
      "The cluster's broker",
      "Off.",
      button("Switch on", () => switchBrokerOn().then(reload)),
    );
  const forgotten =
    settings.anonymous || settings.topics.length ? " Its options --anonymous and --topic are forgotten." : "";
  const ask = () =>
    confirm(
      "Switch the broker off?",
      `All its devices lose their connection. Users and retained messages stay.${forgotten}`,
      {
        action: "Switch off",
        onConfirm: () => call("MqttService/SetBroker", { settings: { on: false } }),
      },
    );
  const about = [
    node ? `On, at ${node}.` : "On.",
    status && `Connections: ${status.connection_count}.`,
    settings.anonymous && "Clients need no login.",
    settings.topics.length && `It stores only ${settings.topics.join(", ")}`,
  ];
  return item("The cluster's broker", about.filter(Boolean).join(" "), asking("Switch off", ask, reload));
}

export async function brokerSection(reload) {
  const [broker, source] = await Promise.all([call("MqttService/GetBroker"), call("MqttService/GetMqttSource")]);
  const change = h("a", { class: "link-button", href: "#/connect?with=mosquitto" }, source.url ? "Change" : "Set up");
  return [
    items([
      brokerRow(broker, reload),
      item("Your own broker", source.url ? `The cluster reads ${source.url}` : "None is set here.", change),
    ]),
    ...(broker.status?.problems ?? []).map((problem) => warning(h("p", {}, sentence(problem)))),
  ];
}

export async function usersSection(reload) {
  const { users } = await call("MqttService/ListMqttUsers");
  const rows = users.map((user) => {
    const { name } = user;
    const ask = () =>
      confirm(`Revoke ${name}?`, "Its devices lose their connection at once. Their readings stay.", {
        action: "Revoke",
        onConfirm: () => call("MqttService/DeleteMqttUser", { name }),
      });
    return item(
      name,
      describeUser(user),
      asking("Revoke", ask, reload, { look: "danger", "aria-label": `Revoke ${name}` }),
    );
  });
  return [
    items(rows, "No user yet. Devices need one at the cluster's broker."),
    actions(asking("Add an MQTT user", askForUser, reload)),
  ];
}
