// The steps that connect one program: its login, the values for its form, and its first message.

import { call } from "../call.js";
import { loginCommand } from "../session.js";
import { askForAddress } from "../settings/address.js";
import { Checkbox, Field, Form, sentence } from "../ui/forms.js";
import { useAnswer } from "../ui/hooks.js";
import { Button, Card, Copyable, download, ErrorLine, Warning } from "../ui/parts.js";
import { html, useRef, useState } from "../ui/preact.js";
import { destination, isLoopback } from "./addresses.js";
import { ArrivalList, POLL_MS, useSender } from "./arrivals.js";
import { AloneChoice, addToken, addUser, switchBrokerOn, tokenNames, userNames } from "./credentials.js";
import { CERTIFICATE_FILE } from "./programs.js";

const LOGIN_ADVICE = {
  user: {
    new: "is ready. Its password is shown only here, until you reload the page. Save it for your next device.",
    earlier:
      "exists already, and more devices can use it. Its password cannot be shown again: if you have lost it, make another.",
  },
  token: {
    new: "is ready. It is shown only here, until you reload the page.",
    earlier: "exists already, and cannot be shown again. Make another for each further program.",
  },
};

/**
 * @import { Program, Step } from "./programs.js"
 * @typedef {{ name: string, secret: string, isEarlier?: boolean }} Login The secret of an earlier one is a placeholder.
 * @typedef {Awaited<ReturnType<typeof askCluster>>} Cluster
 */

/**
 * The logins that were made, by program. They outlive a visit to another page, but no reload and no logout.
 * @type {Map<string, Login>}
 */
const made = new Map();
document.addEventListener("session", () => made.clear());

/**
 * Return the name of a program's login in this browser, after storing a new one.
 * @param {string} id @param {string} [name]
 */
function rememberedName(id, name) {
  try {
    if (name) localStorage.setItem(`raftberry.connect.${id}`, name);
    return localStorage.getItem(`raftberry.connect.${id}`);
  } catch {
    // Without storage, a login is found only under the program's name.
    return null;
  }
}

/** @param {string} id @param {string[]} names of all logins @param {string} placeholder @returns {Login | undefined} */
function existingLogin(id, names, placeholder) {
  const name = [made.get(id)?.name, rememberedName(id), id].find(
    (candidate) => candidate && (names.includes(candidate) || names.includes(candidate.normalize())),
  );
  if (!name) return undefined;
  return name === made.get(id)?.name ? made.get(id) : { name, secret: placeholder, isEarlier: true };
}

/** @param {{ id: string, program: Program }} props */
export function Guide({ id, program }) {
  const isMqtt = program.way === "broker";
  const names = useAnswer(isMqtt ? userNames : tokenNames);
  // It is null while the owner makes another login.
  const [chosen, choose] = useState(/** @type {Login | null | undefined} */ (undefined));
  const placeholder = isMqtt ? "YOUR_PASSWORD" : "YOUR_TOKEN";
  const login = chosen === undefined ? existingLogin(id, names.answer ?? [], placeholder) : chosen;
  const only = useSender(program.way, login?.name);
  const about = LOGIN_ADVICE[isMqtt ? "user" : "token"][login?.isEarlier ? "earlier" : "new"];
  const first = login
    ? html`<div class="form">
        <p>The ${isMqtt ? "MQTT user" : "token"} <strong>${login.name}</strong> ${about}</p>
        <div class="actions"><${Button} onPress=${() => names.reload().then(() => choose(null))}>Make another<//></div>
      </div>`
    : names.answer && html`<${LoginForm} id=${id} program=${program} names=${names.answer} onMade=${choose} />`;
  return html`<${Card} title="1. Make its login">${first}<//>
    <${ErrorLine} error=${!login && names.error} />
    ${login && html`<${LaterSteps} program=${program} login=${login} only=${only} />`}`;
}

/** @param {{ id: string, program: Program, names: string[], onMade: (login: Login) => void }} props */
function LoginForm({ id, program, names, onMade }) {
  const isMqtt = program.way === "broker";
  async function brokerIfOff() {
    const broker = isMqtt ? await call("MqttService/GetBroker") : null;
    return broker?.settings?.on ? null : broker;
  }
  const asksAlone = useAnswer(brokerIfOff).answer;
  let free = id;
  for (let number = 2; names.includes(free); number += 1) free = `${id}-${number}`;
  /** @param {{ name: string, allTopics: boolean, alone: boolean }} values */
  async function make(values) {
    const name = values.name.trim();
    if (await brokerIfOff()) await switchBrokerOn({ alone: Boolean(asksAlone) && values.alone });
    const login = { name, secret: await (isMqtt ? addUser : addToken)(name, values.allTopics ? {} : program.rights) };
    made.set(id, login);
    rememberedName(id, name);
    onMade(login);
  }
  const purpose = isMqtt
    ? "It gets an MQTT user at the cluster's broker. The broker is enabled, if it is off."
    : `It gets a token that may ${program.rights.read ? "read" : "write"} readings, and nothing else.`;
  const link = html`<a href="#/connect?with=mosquitto">let the cluster read that one</a>`;
  const check = (/** @type {string} */ name) => program.checkName?.(name.trim());
  const filters = program.rights.publish?.join(", ");
  const topicsHint = `Only if you changed its topics. Else it gets ${filters}.`;
  const values = { name: free, allTopics: false, alone: false };
  return html`<${Form} values=${values} submit=${isMqtt ? "Make the user" : "Make the token"} onSubmit=${make}>
    <p>${purpose}</p>
    ${program.filter && html`<p class="hint">If it sends to a broker already, you can ${link} and change nothing.</p>`}
    <${Field} name="name" label="Name" required hint="You can revoke it under this name in Settings." check=${check} />
    ${filters && html`<${Checkbox} name="allTopics" label="Allow all topics" hint=${topicsHint} />`}
    ${asksAlone && html`<${AloneChoice} />`}
  <//>`;
}

/** @param {string} way @param {{ current: string }} certificate is fetched once, when a program needs it */
async function askCluster(way, certificate) {
  const [arrivals, shared, broker, dashboard] = await Promise.all([
    call("ClusterService/ListArrivals"),
    call("AddressService/GetAddress"),
    way === "broker" ? call("MqttService/GetBroker") : null,
    way === "grpc" ? call("LoginService/GetDashboard") : null,
  ]);
  const to = destination(way, {
    nodes: arrivals.nodes,
    shared,
    brokerNode: broker?.node,
    sharedHost: dashboard?.shared_host,
  });
  if (way !== "broker" && to?.isEncrypted && !certificate.current) {
    const answer = await fetch("ca.pem");
    if (!answer.ok) throw new Error(await answer.text());
    certificate.current = await answer.text();
  }
  const isOff = broker && !broker.settings?.on;
  const problems = isOff ? ["the broker is off: enable it in Settings"] : (broker?.status?.problems ?? []);
  return { way, arrivals, shared, to, problems, certificate: certificate.current };
}

/** @param {{ program: Program, login: Login, only: ReturnType<typeof useSender> }} props */
function LaterSteps({ program, login, only }) {
  const certificate = useRef("");
  const ask = () => askCluster(program.way, certificate);
  const { answer: cluster, error, reload } = useAnswer(ask, [], { every_ms: POLL_MS });
  const [first, arrive] = program.rights.read ? ["query", "connect"] : ["message", "arrive"];
  const waiting = `Waiting for its first ${first}. It shows here, or why it was refused.`;
  // The examples for gRPC send their token only with TLS.
  const sendsName = program.way !== "grpc" || Boolean(cluster?.to?.isEncrypted);
  /** @param {import("./arrivals.js").Entry} entry */
  const isOwn = (entry) => only(entry, sendsName);
  return html`<${ErrorLine} error=${error} />
    <${Card} title="2. Enter the values">
      ${cluster?.problems.map((problem) => html`<${Warning}><p>${sentence(problem)}</p><//>`)}
      ${cluster && html`<${AddressAdvice} cluster=${cluster} onChange=${reload} />`}
      <div class="form">${cluster && html`<${Values} program=${program} login=${login} cluster=${cluster} />`}</div>
    <//>
    <${Card} title="3. See it ${arrive}"><${ArrivalList} arrivals=${cluster?.arrivals}
      only=${isOwn} empty=${waiting} /><//>`;
}

/** @param {{ cluster: Cluster, onChange: () => unknown }} props */
function AddressAdvice({ cluster: { way, to, shared, arrivals }, onChange }) {
  // A gRPC client gets the address of each node, so it needs no shared one.
  if (way === "grpc" && to && !isLoopback(to.host)) return null;
  if (!to?.host || (shared.address && shared.holder && !isLoopback(to.host))) return null;
  if (isLoopback(to.host)) {
    const reach = "Only programs on the node's own machine reach this address.";
    return html`<${Warning}><p>${reach} To open it to the network, run <code>${loginCommand()}</code> there.</p><//>`;
  }
  if (shared.address)
    return html`<${Warning}>
      <p>No node holds the shared address now, so these values lead to ${to.node} itself.</p>
      <p><a href="#/settings">Settings</a> says why.</p>
    <//>`;
  const risk =
    arrivals.nodes.length + arrivals.silent_peers.length === 1
      ? "It must not change: reserve it in your router, or give the cluster an address of its own."
      : way === "broker"
        ? "The broker moves when that node stops or fails, and devices then lose it. A shared address moves with it."
        : "Nothing arrives while that node is down. A shared address moves to a node that runs.";
  return html`<${Warning}>
    <p>${to.host} is the address of ${to.node}. ${risk}</p>
    <${Button} onPress=${async () => (await askForAddress(to.host)) && onChange()}>Set a shared address<//>
  <//>`;
}

/** @param {{ program: Program, login: Login, cluster: Cluster }} props */
function Values({ program, login, cluster: { to, certificate } }) {
  if (!to) return html`<p class="hint">Waiting for a node to serve the broker.</p>`;
  if (!to.host && program.way === "broker")
    return html`<p class="error">${to.node} has no port for MQTT without TLS: set broker.address in its configuration.</p>`;
  const steps = program.steps({ ...to, ...login, certificate }).filter(Boolean);
  return steps.map((step) => html`<${Instruction} step=${step} login=${login} certificate=${certificate} />`);
}

/** @param {{ step: Step, login: Login, certificate: string }} props */
function Instruction({ step, login: { secret, isEarlier }, certificate }) {
  if (typeof step === "string") return html`<p>${step}</p>`;
  if (typeof step === "symbol") return html`<${CertificateStep} certificate=${certificate} />`;
  const choice = isEarlier && step.value === secret ? "the one that you saved" : step.choice;
  if (choice) return html`<p class="choice"><span>${step.label}</span><strong>${choice}</strong></p>`;
  const hints = [isEarlier && step.value?.includes(secret) && `Replace ${secret} first.`, step.hint];
  return html`<${Copyable} label=${step.label} text=${step.value} hint=${hints.filter(Boolean).join(" ")} />`;
}

/** @param {{ certificate: string }} props */
function CertificateStep({ certificate }) {
  function save() {
    // With the type of a certificate, a phone would offer to install it.
    const url = URL.createObjectURL(new Blob([certificate], { type: "application/octet-stream" }));
    download(url, CERTIFICATE_FILE);
    setTimeout(() => URL.revokeObjectURL(url), 60_000);
  }
  return html`<div class="field">
    <div><${Button} onPress=${save}>Download ${CERTIFICATE_FILE}<//></div>
    <p class="hint">The program checks the nodes with this certificate. Do not install it in a phone or a browser.</p>
  </div>`;
}
