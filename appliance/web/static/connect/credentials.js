// @ts-nocheck
// Makes tokens and MQTT users, and switches the broker on.

import { CallError, call } from "../call.js";

// 32 signs that no file needs to quote, and that nobody confuses. Tasmota takes at most 32 of them.
const PASSWORD_SIGNS = "abcdefghijkmnpqrstuvwxyz23456789";
const PASSWORD_LENGTH = 20;

export const newPassword = () =>
  [...crypto.getRandomValues(new Uint8Array(PASSWORD_LENGTH))]
    .map((byte) => PASSWORD_SIGNS[byte % PASSWORD_SIGNS.length])
    .join("");

export const userNames = async () => (await call("MqttService/ListMqttUsers")).users.map((user) => user.name);
export const tokenNames = async () => (await call("AccessService/ListTokens")).tokens.map((token) => token.name);

export function freeName(wanted, names) {
  let name = wanted;
  for (let number = 2; names.includes(name); number += 1) name = `${wanted}-${number}`;
  return name;
}

const taken = (what) => new CallError(`There is ${what} of this name. Choose another.`, { field: "name" });

// Returns the password. The node would replace a user of the same name, and so lock its devices out.
export async function addUser(name, filters, password = newPassword()) {
  if ((await userNames()).includes(name.normalize())) throw taken("an MQTT user");
  const bytes = btoa(String.fromCharCode(...new TextEncoder().encode(password)));
  await call("MqttService/SetMqttUsers", { users: [{ user: { name, ...filters }, password: bytes }] });
  return password;
}

export async function addToken(name, rights) {
  if ((await tokenNames()).includes(name)) throw taken("a token");
  return (await call("AccessService/CreateToken", { name, rights })).token;
}

export async function switchBrokerOn() {
  const { settings } = await call("MqttService/GetBroker");
  if (!settings.on) await call("MqttService/SetBroker", { settings: { ...settings, on: true } });
}
