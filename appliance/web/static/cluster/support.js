// The download of the support bundle. Only an owner gets it.

import { fetchFile } from "../call.js";
import { Button, download } from "../ui/parts.js";
import { html } from "../ui/preact.js";

/** @param {{ node: string }} props the name of the node that serves the page */
export function SupportCard({ node }) {
  async function save() {
    const address = URL.createObjectURL(await fetchFile("/api/v1/support-bundle"));
    download(address, `raftberry-support-${node}.tar.gz`);
    setTimeout(() => URL.revokeObjectURL(address), 60e3);
  }
  return html`<section class="card support" aria-label="Support">
    <h2>Support</h2>
    <p>This file is for whoever helps you with a fault. It has the status, the configuration and the disks of ${node},
      and its log since its last start. It also has the cluster's problems and settings, the names and addresses of the
      senders, the alarms' history, and the time of each sensor's newest reading.</p>
    <p class="hint">It has no token, password or private key, and no readings except those that an alarm or a refusal
      quotes. It names your sensors and topics, so read it before you send it.</p>
    <div class="actions"><${Button} onPress=${save}>Download a support bundle<//></div>
  </section>`;
}
