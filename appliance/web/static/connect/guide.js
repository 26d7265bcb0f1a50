// @ts-nocheck
// The steps that connect one program: its login, the values for its form, and its first message.

import { call } from "../call.js";
import { h } from "../dom.js";
import { button, checkbox, copyable, field, form } from "../forms.js";
import { askForAddress } from "../settings/address.js";
import { destination, isLoopback } from "./addresses.js";
import { firstMessages } from "./arrivals.js";
import { addToken, addUser, freeName, switchBrokerOn, tokenNames, userNames } from "./credentials.js";
import { card, poll, refusedAt, sentence, showing, warning } from "./parts.js";
import { CERTIFICATE, CERTIFICATE_FILE } from "./programs.js";

// The logins that were made, by program. They outlive a visit to another page, but no reload and no logout.
const made = new Map();
document.addEventListener("session", () => made.clear());

// Stands for the secret of a login that was made earlier.
const PLACEHOLDERS = { broker: "YOUR_PASSWORD", http: "YOUR_TOKEN" };
const nameKey = (id) => `raftberry.connect.${id}`;

// Keeps the name of a program's login in this browser, and never its secret.
function rememberName(id, name) {
  try {
    localStorage.setItem(nameKey(id), name);
  } catch {
    // Without storage, a login is found only under the program's name.
  }
}

function rememberedName(id) {
  try {
    return localStorage.getItem(nameKey(id));
  } catch {
    return null;
  }
}

// Returns the login that a program has, as { name, secret, isEarlier }, or undefined.
async function existingLogin(id, way) {
  const names = await (way === "broker" ? userNames : tokenNames)();
  const exists = (name) => name && (names.includes(name) || names.includes(name.normalize()));
  if (exists(made.get(id)?.name)) return made.get(id);
  const name = [rememberedName(id), id].find(exists);
  return name && { name, secret: PLACEHOLDERS[way], isEarlier: true };
}

function certificateStep(certificate) {
  function download() {
    // With the type of a certificate, a phone would offer to install it.
    const url = URL.createObjectURL(new Blob([certificate], { type: "application/octet-stream" }));
    h("a", { href: url, download: CERTIFICATE_FILE }).click();
    setTimeout(() => URL.revokeObjectURL(url), 60_000);
  }
  return h(
    "div",
    { class: "field" },
    h("div", {}, button(`Download ${CERTIFICATE_FILE}`, download)),
    h(
      "p",
      { class: "hint" },
      "The program checks the nodes with this certificate. Do not install it in a phone or a browser.",
    ),
  );
}

function stepElement(step, certificate, placeholder) {
  if (step === CERTIFICATE) return certificateStep(certificate);
  if (typeof step === "string") return h("p", {}, step);
  const choice = placeholder && step.value === placeholder ? "the one that you saved" : step.choice;
  if (choice) return h("p", { class: "choice" }, h("span", {}, step.label), h("strong", {}, choice));
  const toReplace = placeholder && step.value.includes(placeholder) && `Replace ${placeholder} first.`;
  return copyable(step.label, step.value, { hint: [toReplace, step.hint].filter(Boolean).join(" ") || undefined });
}

function addressAdvice({ way, to, shared, nodeCount }, onChange) {
  if (isLoopback(to.host))
    return warning(
      h(
        "p",
        {},
        "Only programs on the node's own machine reach this address. To open it to the network, run ",
        h("code", {}, "sudo raftberry login"),
        " there.",
      ),
    );
  if (shared.address)
    return (
      !shared.holder &&
      warning(
        h("p", {}, `No node holds ${shared.address} now. `, h("a", { href: "#/settings" }, "Settings"), " says why."),
      )
    );
  const risk =
    nodeCount === 1
      ? "It must not change: reserve it in your router, or give the cluster an address of its own."
      : way === "broker"
        ? "The broker moves when another node leads, and devices then lose it. A shared address moves with it."
        : "Nothing arrives while that node is down. A shared address moves to a node that runs.";
  const set = button("Set a shared address", async () => (await askForAddress(to.host)) && onChange());
  return warning(h("p", {}, `${to.host} is the address of ${to.node}. ${risk}`), set);
}

function loginForm(id, program, onMade) {
  const isMqtt = program.way === "broker";
  const name = field("Name", {
    required: true,
    value: id,
    hint: "You can revoke it under this name in Settings.",
    check: (text) => program.checkName?.(text.trim()),
  });
  (isMqtt ? userNames : tokenNames)().then(
    (taken) => name.value === id && (name.value = freeName(id, taken)),
    () => {},
  );
  const filters = program.rights.publish;
  const allTopics =
    filters &&
    checkbox("Allow all topics", { hint: `Only if you changed its topics. Else it gets ${filters.join(", ")}.` });
  async function onSubmit() {
    const chosen = name.value.trim();
    if (isMqtt) await switchBrokerOn();
    const rights = allTopics?.value ? {} : program.rights;
    const secret = await refusedAt({ name }, (isMqtt ? addUser : addToken)(chosen, rights));
    made.set(id, { name: chosen, secret });
    rememberName(id, chosen);
    await onMade(made.get(id));
  }
  const purpose = isMqtt
    ? "It gets an MQTT user at the cluster's broker. The broker is switched on, if it is off."
    : `It gets a token that may ${program.rights.read ? "read" : "write"} readings, and nothing else.`;
  const link = h("a", { href: "#/connect?with=mosquitto" }, "let the cluster read that one");
  const instead =
    program.filter &&
    h("p", { class: "hint" }, "If it sends to a broker already, you can ", link, " and change nothing.");
  return form([h("p", {}, purpose), instead, name, allTopics], {
    submit: isMqtt ? "Make the user" : "Make the token",
    onSubmit,
  });
}

// Fills the root, and returns the function that ends the guide.
export function guide(root, id, program) {
  const { way } = program;
  const [login, notices, values] = [h("div", {}), h("div", {}), h("div", { class: "form" })];
  const error = h("p", { class: "error", role: "alert" });
  const isReader = Boolean(program.rights.read);
  const messages = firstMessages(
    way,
    `Waiting for its first ${isReader ? "query" : "message"}. It shows here, or why it was refused.`,
  );
  const later = h(
    "div",
    { class: "stack" },
    card("2. Enter the values", notices, values),
    card(`3. See it ${isReader ? "connect" : "arrive"}`, messages.element),
  );
  let certificate = "";
  // The login whose values are shown. It is null while the form is shown, and undefined until the node is asked.
  let chosen;
  function choose(own) {
    chosen = own;
    return polling.now();
  }

  const showLogin = showing(login, (own) => {
    if (!own) return loginForm(id, program, choose);
    const [kind, secret] = way === "broker" ? ["MQTT user", "Its password"] : ["token", "It"];
    const again = button("Make another", () => choose(null));
    const about = own.isEarlier
      ? ` exists already, and more devices can use it. ${secret} cannot be shown again: if you have lost it, make another.`
      : ` is ready. ${secret} is shown only here, until you reload the page. Save it for your next device.`;
    return h(
      "div",
      { class: "form" },
      h("p", {}, `The ${kind} `, h("strong", {}, own.name), about),
      h("div", { class: "actions" }, again),
    );
  });
  const showNotices = showing(notices, (facts) => [
    ...facts.problems.map((problem) => warning(h("p", {}, sentence(problem)))),
    facts.to?.host && addressAdvice(facts, () => polling.now()),
  ]);
  const showValues = showing(values, ([to, own]) => {
    if (!to) return h("p", { class: "hint" }, "Waiting for a node to serve the broker.");
    if (!to.host)
      return h(
        "p",
        { class: "error" },
        `${to.node} has no port for MQTT without TLS: set broker.address in its configuration.`,
      );
    return program
      .steps({ ...to, ...own, certificate })
      .filter(Boolean)
      .map((step) => stepElement(step, certificate, own.isEarlier && own.secret));
  });

  async function refresh() {
    if (chosen === undefined) chosen = (await existingLogin(id, way)) ?? null;
    const own = chosen;
    showLogin(own);
    later.hidden = !own;
    if (!own) return;
    const [response, shared, broker] = await Promise.all([
      call("ClusterService/ListArrivals"),
      call("AddressService/GetAddress"),
      way === "broker" ? call("MqttService/GetBroker") : null,
    ]);
    const to = destination(way, { nodes: response.nodes, shared, brokerNode: broker?.node });
    if (way === "http" && to?.isEncrypted && !certificate) {
      const answer = await fetch("/ca.pem");
      if (!answer.ok) throw new Error(await answer.text());
      certificate = await answer.text();
    }
    const problems =
      broker && !broker.settings.on
        ? ["the broker is off: switch it on in Settings"]
        : (broker?.status?.problems ?? []);
    showNotices({ way, to, shared, problems, nodeCount: response.nodes.length + response.silent_peers.length });
    showValues([to, own]);
    messages.show(response, own.name);
  }

  later.hidden = true;
  root.append(card("1. Make its login", login), error, later);
  const polling = poll(refresh, error);
  return polling.stop;
}
