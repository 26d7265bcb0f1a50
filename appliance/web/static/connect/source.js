// @ts-nocheck
// The form for the user's own broker, which the cluster reads.

import { call } from "../call.js";
import { h } from "../dom.js";
import { FieldError, button, checkbox, confirm, field, form, row, toast } from "../forms.js";
import { splitAddress } from "./addresses.js";
import { firstMessages } from "./arrivals.js";
import { card, linesOf, poll, refusedAt } from "./parts.js";
import { PROGRAMS } from "./programs.js";

const PORTS = { plain: "1883", encrypted: "8883" };
const KNOWN = Object.values(PROGRAMS).filter((program) => program.filter);

export function sourceUrl({ host, port, user, password, isEncrypted }) {
  const login = user ? `${encodeURIComponent(user)}${password ? `:${encodeURIComponent(password)}` : ""}@` : "";
  return `${isEncrypted ? "mqtts" : "mqtt"}://${login}${host}:${port}`;
}

function sourceForm(stored, onChange) {
  const [scheme, address] = stored.url.split("://");
  const known = address ? splitAddress(address) : { host: "", port: PORTS.plain };
  const host = field("Host", {
    required: true,
    value: known.host,
    placeholder: "192.168.1.20",
    check: (text) => (/^([\w.-]+|\[[\da-f:]+\])$/i.test(text.trim()) ? "" : "Give only a name or an IP address."),
  });
  const port = field("Port", { required: true, type: "number", min: 1, max: 65535, value: known.port });
  const user = field("User", { value: stored.user });
  const password = field("Password", {
    type: "password",
    autocomplete: "new-password",
    hint: stored.user ? "Type it again to save a change." : undefined,
    check: (text) =>
      !text && stored.user && user.value === stored.user
        ? "Type the password again."
        : text && !user.value
          ? "A password needs a user."
          : "",
  });
  const authority = field("Its CA certificate", {
    multiline: true,
    value: stored.ca_pem,
    hint: "As PEM. Leave it empty for a certificate from a public CA.",
  });
  const encrypted = checkbox("It uses TLS", {
    value: scheme === "mqtts",
    onChange(isOn) {
      authority.element.hidden = !isOn;
      if (Object.values(PORTS).includes(port.value)) port.value = isOn ? PORTS.encrypted : PORTS.plain;
    },
  });
  authority.element.hidden = !encrypted.value;
  const boxes = KNOWN.map(({ title, filter }) =>
    checkbox(title, { hint: filter, value: stored.topics.includes(filter) }),
  );
  const others = field("Other topics", {
    multiline: true,
    value: stored.topics.filter((topic) => !KNOWN.some(({ filter }) => filter === topic)).join("\n"),
    hint: "One filter in a line, such as garden/#.",
  });
  async function onSubmit() {
    const topics = [
      ...KNOWN.filter((_, place) => boxes[place].value).map(({ filter }) => filter),
      ...linesOf(others.value),
    ];
    if (!topics.length) throw new FieldError(others, "Tick what you own, or name a topic.");
    const url = sourceUrl({
      host: host.value.trim(),
      port: port.value,
      user: user.value,
      password: password.value,
      isEncrypted: encrypted.value,
    });
    const saving = call("MqttService/SetMqttSource", {
      url,
      topics: [...new Set(topics)],
      ca_pem: encrypted.value ? authority.value : "",
    });
    await refusedAt({ url: host, topics: others, ca_pem: authority }, saving);
    toast("Saved. The cluster connects to your broker.");
    await onChange();
  }
  const stop = () =>
    confirm("Stop reading this broker?", "Its messages are no longer stored. The readings so far stay.", {
      action: "Stop reading",
      onConfirm: () => call("MqttService/DeleteMqttSource").then(onChange),
    });
  const topics = h(
    "fieldset",
    { class: "topics" },
    h("legend", {}, "What sends to it"),
    ...boxes.map((box) => box.element),
  );
  return form([row(host, port), row(user, password), encrypted, authority, topics, others], {
    submit: stored.url ? "Save" : "Read this broker",
    buttons: stored.url ? [button("Stop reading", stop, { look: "danger" })] : [],
    onSubmit,
  });
}

export function sourceGuide(root) {
  const holder = h("div", {});
  const error = h("p", { class: "error", role: "alert" });
  const messages = firstMessages("source", "Waiting for the first message. It shows here, or why there is none.");
  const arriving = card("2. See it arrive", messages.element);
  arriving.hidden = true;
  async function load() {
    const stored = await call("MqttService/GetMqttSource");
    holder.replaceChildren(sourceForm(stored, load));
    arriving.hidden = !stored.url;
  }
  const about = h("p", {}, "The cluster reads your broker as one more client. No device needs a change.");
  root.append(card("1. Name your broker", about, holder), error, arriving);
  return poll(async () => {
    if (!holder.firstChild) await load();
    if (!arriving.hidden) messages.show(await call("ClusterService/ListArrivals"));
  }, error).stop;
}
