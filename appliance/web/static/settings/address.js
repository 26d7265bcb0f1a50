// The shared address: who holds it, and the forms that set and delete it.

import { call } from "../call.js";
import { isLoopback, splitAddress } from "../connect/addresses.js";
import { checkPremise, FormDialog, openDialog } from "../ui/dialogs.js";
import { Field } from "../ui/forms.js";
import { Copyable, Warning } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";
import { ChangeButton, DeleteButton, section } from "./section.js";

const IPV4 = /^\d{1,3}(\.\d{1,3}){3}$/;

/** @param {string} shown */
const sameAddress = (shown) => ({
  what: "The shared address",
  shown,
  present: async () => (await call("AddressService/GetAddress")).address,
});

/** Resolve to a true value if an address was set. `nearby` is an address in the nodes' network, for the example. */
export const askForAddress = (nearby = "", present = "", initial = present) =>
  openDialog(html`<${AddressDialog} nearby=${nearby} present=${present} initial=${initial} />`);

/** @param {{ nearby: string, present: string, initial: string }} props */
function AddressDialog({ nearby, present, initial }) {
  const [isProbing, setProbing] = useState(false);
  const example = IPV4.test(nearby) && !isLoopback(nearby) ? nearby.replace(/\d+$/, "250") : "192.168.1.50";
  const check = (/** @type {string} */ text) =>
    !IPV4.test(text.trim()) && `Give four numbers with dots, such as ${example}.`;
  const about = present
    ? `Devices and browsers that use ${present} reach no node after a change.`
    : "One node holds this address beside its own. If that node fails, another takes it over.";
  const values = { address: initial };
  /** @param {typeof values} typed */
  async function set({ address }) {
    await checkPremise(sameAddress(present));
    setProbing(true);
    return call("AddressService/SetAddress", { address: address.trim() }).finally(() => setProbing(false));
  }
  return html`<${FormDialog} title="Shared address" submit="Set the address" values=${values} onSubmit=${set}>
    <p>${about}</p>
    <${Field} name="address" label="Address" required placeholder=${example} check=${check}
      hint="A free address in the nodes' network, outside the range that your router hands out (DHCP)." />
    <p class="hint" role="status">
      ${isProbing && "Checking that no other machine has it. This takes up to ten seconds."}
    </p>
  <//>`;
}

/** Ask for an address in the network that the nodes are in now. @param {string} present */
async function askForNewAddress(present) {
  const { nodes } = await call("ClusterService/ListArrivals");
  return askForAddress(splitAddress(nodes[0]?.ports?.web ?? "").host, present, "");
}

export const AddressSection = section(
  "Shared address",
  () => call("AddressService/GetAddress"),
  (shared) => {
    const { address, holder, obstacles } = shared;
    const set = () => askForAddress(location.hostname, address);
    if (!address)
      return html`<p>None is set. With one, devices keep their connection to the cluster when a Pi fails.</p>
        <div class="actions"><${ChangeButton} onPress=${set}>Set a shared address<//></div>`;
    const text = `Devices that use ${address} then reach no node${location.hostname === address ? ", nor does this page" : ""}.`;
    return html`<${Copyable} label="Address" text=${address} hint=${holder && `${holder} holds it now.`} />
      ${!holder && html`<${Warning}><p>No node holds it now, so devices that use it reach no node.</p><//>`}
      ${obstacles.map(({ node, reason }) => html`<${Warning}><p>${node} cannot hold it: ${reason}</p><//>`)}
      <div class="actions">
        <${DeleteButton} verb="Delete" what="the shared address" text=${text} premise=${sameAddress(address)}
          onConfirm=${() => call("AddressService/DeleteAddress")} />
        ${
          holder
            ? html`<${ChangeButton} onPress=${set}>Change<//>`
            : html`<${ChangeButton} class="primary" onPress=${() => askForNewAddress(address)}>Set a new address<//>`
        }
      </div>`;
  },
);
