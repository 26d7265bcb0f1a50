// The kinds of target: the fields that an owner has at hand, and the URL that the node makes its messages from.
// The node connects to the services named here. The page never does.

import { randomSecret } from "../connect/credentials.js";
import { Field, Select } from "../ui/forms.js";
import { html } from "../ui/preact.js";

/**
 * @typedef {Record<string, string>} Texts
 * @typedef {{ title: string, name: string, about: string, Fields: () => unknown, url: (values: Texts) => string,
 *   first?: (topic: string) => Texts }} TargetKind `first` returns the values that do not begin empty
 */

const FIELD_NAMES = [
  "topic",
  "server",
  "token",
  "to",
  "host",
  "scheme",
  "port",
  "user",
  "password",
  "from",
  "chat",
  "url",
  "priority",
];
const ENCRYPTIONS = Object.entries({ smtps: "TLS (port 465)", smtp: "STARTTLS (port 587)" });
const MAIL_ADDRESSES = /^[^\s@,]+@[^\s@,]+(\s*,\s*[^\s@,]+@[^\s@,]+)*$/;

const encoded = encodeURIComponent;
/** @param {RegExp} pattern @param {string} message @returns {(text: string) => string} */
const matching = (pattern, message) => (text) => (!text.trim() || pattern.test(text.trim()) ? "" : message);
/** @param {string} text */
const checkPort = (text) => (/^\s*\d*\s*$/.test(text) && Number(text) < 65536 ? "" : "A port is a number up to 65535.");
/** @param {string} server */
const withoutSlash = (server) => server.replace(/\/+$/, "");

/** @param {{ name: string, label: string }} props */
const AddressField = (props) => html`<${Field} ...${props} required inputmode="url"
  check=${matching(/^https?:\/\/[^\s/]+(\/\S*)?$/i, "Write the whole address. It begins with https:// or http://.")} />`;

/** @param {{ loudest: string, hint: string }} props `loudest`: the service's number for it */
const PriorityField = ({ loudest, hint }) =>
  html`<${Select} name="priority" label="Priority of an alarm" choices=${[
    ["", "High"],
    [loudest, "Loudest"],
  ]} hint=${hint} />`;

export const randomTopic = () => `raftberry-${randomSecret(14)}`;

/**
 * Return the first values of a kind's fields, and clear all others.
 * @param {string} kind @param {string} topic a random one
 */
export const kindValues = (kind, topic) => ({
  kind,
  ...Object.fromEntries(FIELD_NAMES.map((name) => [name, ""])),
  ...KINDS[kind].first?.(topic),
});

/** @param {Texts} values */
export function urlOf(values) {
  const trimmed = Object.fromEntries(FIELD_NAMES.map((name) => [name, values[name].trim()]));
  return KINDS[values.kind].url({ ...trimmed, password: values.password });
}

/** @param {string} title @param {string} name @param {string} about @returns {TargetKind} */
const webhook = (title, name, about) => ({
  title,
  name,
  about,
  Fields: () => html`<${AddressField} name="url" label="Webhook address" />`,
  url: ({ url }) => url,
});

/** @type {Record<string, TargetKind>} */
export const KINDS = {
  ntfy: {
    title: "ntfy",
    name: "phone",
    about: "Install the app ntfy on your phone, and subscribe to this topic there. It needs no account.",
    first: (topic) => ({ topic, server: "https://ntfy.sh" }),
    Fields: () => html`
      <${Field} name="topic" label="Topic" required
        hint="Anybody who knows the topic can read it, so keep it hard to guess."
        check=${matching(/^[\w-]{1,64}$/, "A topic has up to 64 letters, digits, - and _.")} />
      <${AddressField} name="server" label="Server" />
      <${Field} name="token" label="Access token" hint="Only if the topic needs one." />
      <${PriorityField} loudest="5" hint="The loudest wakes you only if you let the app pass Do not disturb." />`,
    url: ({ topic, server, token, priority }) =>
      `${withoutSlash(server).replace("://", () => (token ? `://:${encoded(token)}@` : "://"))}/${topic}${priority && `?priority=${priority}`}`,
  },
  email: {
    title: "E-mail",
    name: "mail",
    about: "Your mail provider lists these values under SMTP. Many want a password made for an app.",
    first: () => ({ scheme: "smtps" }),
    Fields: () => html`
      <${Field} name="to" label="Send to" required inputmode="email" hint="Separate several addresses with commas."
        check=${matching(MAIL_ADDRESSES, "This is no e-mail address.")} />
      <${Field} name="host" label="Mail server" required inputmode="url" hint="Such as smtp.example.org"
        check=${matching(/^([^\s/:@?#]+|\[[\da-f:]+\])$/i, "Write only the server's name. The port has its own field.")} />
      <${Select} name="scheme" label="Encryption" choices=${ENCRYPTIONS} />
      <${Field} name="port" label="Port" inputmode="numeric" placeholder="the usual one" check=${checkPort} />
      <${Field} name="user" label="User" />
      <${Field} name="password" label="Password" type="password" autocomplete="new-password" />
      <${Field} name="from" label="Sender" inputmode="email" hint="Only if it is not the user."
        check=${matching(/^[^\s@,]+@[^\s@,]+$/, "This is no e-mail address.")} />`,
    url({ to, host, scheme, port, user, password, from }) {
      const login = user || password ? `${encoded(user)}:${encoded(password)}@` : "";
      const receivers = to.split(",").map((each) => encoded(each.trim()));
      return `${scheme}://${login}${host}${port && `:${port}`}?to=${receivers.join(",")}${from && `&from=${encoded(from)}`}`;
    },
  },
  telegram: {
    title: "Telegram",
    name: "telegram",
    about: "Make a bot with @BotFather, and send it a first message: a bot cannot begin a chat.",
    Fields: () => html`
      <${Field} name="token" label="Bot token" required hint="From @BotFather"
        check=${matching(/^\d+:[\w-]+$/, "A bot token looks like 123456:ABC-def.")} />
      <${Field} name="chat" label="Chat" required hint="The number of your chat, or the @name of a channel."
        check=${matching(/^(-?\d+|@\w+)$/, "Write a number, or a name that begins with @.")} />`,
    url: ({ token, chat }) => `https://api.telegram.org/bot${token}/sendMessage?chat_id=${encoded(chat)}`,
  },
  gotify: {
    title: "Gotify",
    name: "gotify",
    about: "Create an application under Apps on your Gotify server.",
    Fields: () => html`
      <${AddressField} name="server" label="Server" />
      <${Field} name="token" label="Application token" required />`,
    url: ({ server, token }) => `${withoutSlash(server)}/message?token=${encoded(token)}`,
  },
  pushover: {
    title: "Pushover",
    name: "pushover",
    about: "Pushover's website shows your user key. Create an application there to get a token.",
    Fields: () => html`
      <${Field} name="user" label="User key" required />
      <${Field} name="token" label="Application token" required />
      <${PriorityField} loudest="2" hint="The loudest sounds every minute for up to 50 minutes, until you acknowledge it in the app. It does so for the warnings of nodes too." />`,
    url: ({ user, token, priority }) =>
      `https://api.pushover.net/1/messages.json?token=${encoded(token)}&user=${encoded(user)}${priority && `&priority=${priority}`}`,
  },
  slack: webhook("Slack", "slack", "Add an incoming webhook to a channel, and copy its address."),
  discord: webhook("Discord", "discord", "Add a webhook in a channel's settings, and copy its address."),
  json: webhook(
    "Webhook",
    "webhook",
    "Each notification is posted as JSON, for example to a webhook of Home Assistant.",
  ),
  mqtt: {
    title: "MQTT",
    name: "broker",
    about: "Each alarm is published as JSON below this topic, at the cluster's broker or the one that it reads.",
    first: () => ({ topic: "home/alarms" }),
    Fields: () =>
      html`<${Field} name="topic" label="Topic" required
        check=${matching(/^[^+#]+$/, "A topic cannot hold + or #.")} />`,
    url: ({ topic }) => `mqtt:${topic}`,
  },
};
