// Connect: choose what you own, and get the values for its form. It is also the first page of an empty cluster.

import { Icon } from "../icons.js";
import { isOwner } from "../session.js";
import { Card, ErrorLine, OwnerNotice } from "../ui/parts.js";
import { html, useLayoutEffect } from "../ui/preact.js";
import { ArrivalList, useArrivals } from "./arrivals.js";
import { FilesGuide } from "./files.js";
import { Guide } from "./guide.js";
import { PROGRAMS } from "./programs.js";
import { SourceGuide } from "./source.js";
import { WiredGuide } from "./wired.js";

/** @param {{ parameters: URLSearchParams }} props `with` is the id of a program. `first`: the cluster is empty. */
export default function ConnectPage({ parameters }) {
  const id = parameters.get("with") ?? "";
  if (Object.hasOwn(PROGRAMS, id)) return html`<${ProgramPage} id=${id} />`;
  const isFirst = parameters.has("first");
  const tiles = Object.entries(PROGRAMS).map(
    ([each, { title, about, icon }]) =>
      html`<li>
        <a class="card" href="#/connect?with=${each}">
          <${Icon} name=${icon} />
          <span><strong>${title}</strong><span class="hint">${about}</span></span>
        </a>
      </li>`,
  );
  return html`<div class="connect">
    <h1>${isFirst ? "Connect your first sensor" : "Connect"}</h1>
    <p class="lead-in">
      ${isFirst && "The cluster has no readings yet. "}Choose what you own, and get the values for its form.
    </p>
    ${!isOwner() && html`<${OwnerNotice} purpose="connect a device" />`}
    <ul class="programs">${tiles}</ul>
    ${isOwner() && html`<${LastArrivals} />`}
  </div>`;
}

function LastArrivals() {
  const { answer, error } = useArrivals();
  return html`<${Card} title="Last arrivals and refusals">
    <${ErrorLine} error=${error} />
    <${ArrivalList} arrivals=${answer} empty="Nothing has arrived since the nodes started." />
  <//>`;
}

/** @param {{ id: string }} props */
function ProgramPage({ id }) {
  useLayoutEffect(() => void scrollTo(0, 0), []);
  return html`<div class="connect one-program">
    <a class="back" href="#/connect">‹ Connect</a>
    <h1>${PROGRAMS[id].title}</h1>
    <div class="stack">${guideOf(id)}</div>
  </div>`;
}

/** @param {string} id */
function guideOf(id) {
  if (id === "wired") return html`<${WiredGuide} />`;
  if (id === "files") return html`<${FilesGuide} />`;
  if (!isOwner()) return html`<${OwnerNotice} purpose="get its values" />`;
  return PROGRAMS[id].way === "source" ? html`<${SourceGuide} />` : html`<${Guide} id=${id} program=${PROGRAMS[id]} />`;
}
