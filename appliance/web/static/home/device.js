// @ts-nocheck
// The dialog with all series of one device: main values, diagnostics and hidden ones, and the ways to change them.

import { shapeOf, valueRow } from "./cards.js";
import { h, setText } from "../dom.js";
import { editDevice, editSeries } from "./edit.js";
import * as format from "../format.js";
import { button, dialog, ownerNotice } from "../forms.js";
import { icon } from "../icons.js";
import { getJson } from "../call.js";
import { SeriesRows } from "./series-rows.js";
import { isOwner } from "../session.js";

const REFRESH_MS = 5000;
const SHELVES = ["Values", "Diagnostics and constants", "Hidden"];

// Where the whole device is hidden, its series stay on their shelves.
const shelfOf = (each) => (each.hidden && !each.device_hidden ? 2 : Number(each.diagnostic || each.is_constant));

// onChange: called after the reader has changed something.
export function openDevice({ device, name }, onChange) {
  const rows = new SeriesRows({ showsToday: true });
  const error = h("p", { class: "error", role: "alert" });
  const content = h("div", { class: "device" });
  const opened = dialog(name, error, content);
  let shape = "";
  let isAsking = false;

  async function load() {
    isAsking = true;
    try {
      const answer = await getJson(`/api/v1/device?${new URLSearchParams({ id: device })}`);
      setText(error, "");
      if (opened.element.open) show(answer);
    } catch (failure) {
      setText(error, `The device could not be read: ${failure.message}`);
    } finally {
      isAsking = false;
    }
  }

  async function edit(change) {
    if (!(await change)) return;
    onChange();
    await load();
  }

  function show(answer) {
    const { series, heard_ms } = answer;
    const { device_name, room, device_hidden } = series[0] ?? {};
    const now = JSON.stringify([device_name, room, device_hidden, series.map((each) => [shapeOf(each), each.hidden])]);
    if (now !== shape) {
      const focused = content.contains(document.activeElement) && document.activeElement.dataset.edits;
      content.replaceChildren(...(series.length ? build(answer) : ["This device has no series any more."]));
      [...content.querySelectorAll("[data-edits]")].find((each) => each.dataset.edits === focused)?.focus();
      rows.prune();
    }
    shape = now;
    rows.update(
      series.map((each) => ({ ...each, heard_ms })),
      answer.now_ms,
    );
    if (!series.length) return;
    const heard = heard_ms && `last heard ${format.ago(heard_ms, answer.now_ms)}`;
    setText(
      content.querySelector(".about"),
      [room || "No room", device_hidden && "hidden", heard].filter(Boolean).join(" · "),
    );
  }

  function build({ series, series_count: count }) {
    setText(opened.element.querySelector("h2"), series[0].device_name);
    const change = isOwner() && button("Edit device", () => edit(editDevice(device)), { "data-edits": "device" });
    const shelves = SHELVES.flatMap((title, shelf) => {
      const own = series.filter((each) => shelfOf(each) === shelf);
      return own.length ? [h("h3", {}, title), h("ul", { class: "values" }, ...own.map(row))] : [];
    });
    const rest = h(
      "a",
      { href: `#/sensors?${new URLSearchParams({ q: series[0].device_name })}` },
      `${format.count(count - series.length)} more on Sensors`,
    );
    return [
      h("div", { class: "device-top" }, h("span", { class: "about muted" }), change),
      ...shelves,
      count > series.length ? h("p", {}, rest) : "",
      isOwner() ? "" : ownerNotice("rename, hide or move this"),
    ];
  }

  function row(each) {
    const attributes = { look: "quiet open", "aria-label": `Edit ${each.name}`, "data-edits": shapeOf(each)[0] };
    return valueRow(rows, each, { after: isOwner() && button(icon("edit"), () => edit(editSeries(each)), attributes) });
  }

  const timer = setInterval(() => document.hidden || isAsking || load(), REFRESH_MS);
  opened.closed.then(() => {
    clearInterval(timer);
    rows.end();
  });
  load();
}
