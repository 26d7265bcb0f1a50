// @ts-nocheck
// Connect: choose what you own, and get the values for its form. It is also the first page of an empty cluster.

import { call } from "../call.js";
import { h } from "../dom.js";
import { ownerNotice } from "../forms.js";
import { icon } from "../icons.js";
import { isOwner } from "../session.js";
import { arrivalList, current, entriesOf } from "./arrivals.js";
import { filesGuide } from "./files.js";
import { guide } from "./guide.js";
import { card, poll } from "./parts.js";
import { PROGRAMS } from "./programs.js";
import { sourceGuide } from "./source.js";
import { wiredGuide } from "./wired.js";

function programTile([id, { title, about, icon: name }]) {
  const words = h("span", {}, h("strong", {}, title), h("span", { class: "hint" }, about));
  return h("li", {}, h("a", { class: "card", href: `#/connect?with=${id}` }, icon(name), words));
}

function overview(root, isFirst) {
  root.append(
    h("h1", {}, isFirst ? "Connect your first sensor" : "Connect"),
    h(
      "p",
      { class: "lead-in" },
      `${isFirst ? "The cluster has no readings yet. " : ""}Choose what you own, and get the values for its form.`,
    ),
    isOwner() ? "" : ownerNotice("connect a device"),
    h("ul", { class: "programs" }, Object.entries(PROGRAMS).map(programTile)),
  );
  if (!isOwner()) return undefined;
  const error = h("p", { class: "error", role: "alert" });
  const list = arrivalList("Nothing has arrived since the nodes started.");
  root.append(card("Last arrivals and refusals", error, list.element));
  return poll(async () => {
    const response = await call("ClusterService/ListArrivals");
    list.show(current(entriesOf(response)), response.silent_peers);
  }, error).stop;
}

export function connectPage(root, live, parameters) {
  const id = parameters.get("with");
  const page = h("div", { class: "connect" });
  root.append(page);
  if (!Object.hasOwn(PROGRAMS, id)) return overview(page, parameters.has("first"));
  const program = PROGRAMS[id];
  const steps = h("div", { class: "stack" });
  page.classList.add("one-program");
  page.append(h("a", { class: "back", href: "#/connect" }, "‹ Connect"), h("h1", {}, program.title), steps);
  scrollTo(0, 0);
  if (id === "wired") return wiredGuide(steps, live);
  if (id === "files") return filesGuide(steps);
  if (!isOwner()) return steps.append(ownerNotice("get its values"));
  return program.way === "source" ? sourceGuide(steps) : guide(steps, id, program);
}
