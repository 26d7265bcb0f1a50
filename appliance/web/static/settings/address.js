// @ts-nocheck
// The shared address: who holds it, and the forms that set and delete it.

import { call } from "../call.js";
import { isLoopback } from "../connect/addresses.js";
import { refusedAt, warning } from "../connect/parts.js";
import { h } from "../dom.js";
import { confirm, copyable, field, formDialog } from "../forms.js";
import { actions, asking } from "./parts.js";

const IPV4 = /^\d{1,3}(\.\d{1,3}){3}$/;

// Resolves to whether an address was set. nearby: an address in the nodes' network, for the example.
export function askForAddress(nearby = "", present = "") {
  const example = IPV4.test(nearby) && !isLoopback(nearby) ? nearby.replace(/\d+$/, "250") : "192.168.1.50";
  const address = field("Address", {
    required: true,
    value: present,
    placeholder: example,
    hint: "A free address in the nodes' network, outside the range that your router hands out (DHCP).",
    check: (text) => (IPV4.test(text.trim()) ? "" : `Give four numbers with dots, such as ${example}.`),
  });
  const about = present
    ? `Devices and browsers that use ${present} reach no node after a change.`
    : "One node holds this address beside its own. If that node fails, another takes it over.";
  const onSubmit = () => refusedAt({ address }, call("AddressService/SetAddress", { address: address.value.trim() }));
  return formDialog("Shared address", [h("p", {}, about), address], { submit: "Set the address", onSubmit });
}

export async function addressSection(reload) {
  const { address, holder, obstacles } = await call("AddressService/GetAddress");
  const set = asking(
    address ? "Change" : "Set a shared address",
    () => askForAddress(location.hostname, address),
    reload,
  );
  if (!address)
    return [
      h("p", {}, "None is set. With one, devices keep their connection to the cluster when a Pi fails."),
      actions(set),
    ];
  const consequence = `Devices that use ${address} then reach no node${location.hostname === address ? ", nor does this page" : ""}.`;
  const ask = () =>
    confirm("Delete the shared address?", consequence, { onConfirm: () => call("AddressService/DeleteAddress") });
  return [
    copyable("Address", address, { hint: holder && `${holder} holds it now.` }),
    !holder && warning(h("p", {}, "No node holds it now.")),
    ...obstacles.map(({ node, reason }) => warning(h("p", {}, `${node} cannot hold it: ${reason}`))),
    actions(asking("Delete", ask, reload, { look: "danger", "aria-label": "Delete the shared address" }), set),
  ];
}
