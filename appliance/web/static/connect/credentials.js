// Makes tokens and MQTT users, and switches the broker on.

import { call } from "../call.js";
import { Checkbox, FieldError } from "../ui/forms.js";
import { html } from "../ui/preact.js";

/** @import { ProtoInput } from "#api" */

// 32 signs that no file needs to quote, and that nobody confuses. Tasmota takes at most 32 of them.
const SECRET_SIGNS = "abcdefghijkmnpqrstuvwxyz23456789";
const PASSWORD_LENGTH = 20;

/** @param {number} length */
export const randomSecret = (length) =>
  [...crypto.getRandomValues(new Uint8Array(length))].map((byte) => SECRET_SIGNS[byte % SECRET_SIGNS.length]).join("");

export const userNames = async () => (await call("MqttService/ListMqttUsers")).users.map((user) => user.name);
export const tokenNames = async () => (await call("AccessService/ListTokens")).tokens.map((token) => token.name);

/** @param {string} what */
const taken = (what) => new FieldError("name", `There is ${what} of this name. Choose another.`);

/** Return the password. @param {string} name @param {ProtoInput.MqttUser} filters */
export async function addUser(name, filters, password = randomSecret(PASSWORD_LENGTH)) {
  // The node would replace a user of the same name, and so lock its devices out.
  if ((await userNames()).includes(name.normalize())) throw taken("an MQTT user");
  const bytes = btoa(String.fromCharCode(...new TextEncoder().encode(password)));
  await call("MqttService/SetMqttUsers", { users: [{ user: { name, ...filters }, password: bytes }] });
  return password;
}

/** Return the token. @param {string} name @param {ProtoInput.TokenRights} rights */
export async function addToken(name, rights) {
  if ((await tokenNames()).includes(name)) throw taken("a token");
  return (await call("AccessService/CreateToken", { name, rights })).token;
}

/**
 * Switch the broker on, and keep its other settings.
 * @param {{ alone: boolean }} values of a form with `AloneChoice`
 */
export async function switchBrokerOn({ alone }) {
  const broker = await call("MqttService/GetBroker");
  const settings = { ...broker.settings, on: true, acknowledge_alone: alone };
  await call("MqttService/SetBroker", { settings });
}

export const AloneChoice = () =>
  html`<${Checkbox} name="alone" label="Keep working with one node left"
    hint="If you tick this, the last node acknowledges messages that are on only one disk and would be lost with it; if you do not, Zigbee2MQTT and others stop until a majority is back." />`;
