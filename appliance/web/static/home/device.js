// The dialog with all series of one device: main values, diagnostics and hidden ones, and the ways to change them.

import { get } from "../call.js";
import * as format from "../format.js";
import { keyOf } from "../series.js";
import { isOwner } from "../session.js";
import { ignoreLike } from "../settings/ignored.js";
import { Dialog, openDialog } from "../ui/dialogs.js";
import { useAnswer } from "../ui/hooks.js";
import { Button, ErrorLine, OwnerNotice } from "../ui/parts.js";
import { html, useRef } from "../ui/preact.js";
import { ValueRow } from "./cards.js";
import { deleteDevice } from "./delete.js";
import { editDevice, editSeries } from "./edit.js";
import { Hint, JoinHint } from "./hint.js";
import { DoneChanges, replaceDevice } from "./replace.js";
import { EditButton, useKeptFocus } from "./rows.js";

/**
 * @import { DeviceAnswer, HomeRow } from "#api"
 * @typedef {{ device: string, name: string, onChange: () => void }} DeviceProps
 *   `onChange`: the reader has changed something
 */

const REFRESH_MS = 5000;
const SHELVES = ["Values", "Diagnostics and constants", "Hidden"];

/** Where the whole device is hidden, its series stay on their shelves. @param {HomeRow} row */
const shelfOf = (row) => (row.hidden && !row.device_hidden ? 2 : Number(row.diagnostic || row.is_constant));

/** @param {DeviceProps} props */
export const openDevice = (props) => openDialog(html`<${DeviceDialog} ...${props} />`);

/** @param {DeviceProps} props */
function DeviceDialog({ device, name, onChange }) {
  const { answer, error, reload } = useAnswer(() => get("/api/v1/device", { id: device }), [], {
    every_ms: REFRESH_MS,
  });
  const content = useRef(null);
  useKeptFocus(content);
  /** @param {Promise<boolean>} editing */
  async function onEdit(editing) {
    if (!(await editing)) return;
    onChange();
    await reload();
  }
  return html`<${Dialog} title=${answer?.series[0]?.device_name ?? name}>
    <${ErrorLine} error=${error && `The device could not be read: ${error.message}`} />
    <div class="device" ref=${content}>${answer && html`<${Shelves} answer=${answer} onEdit=${onEdit} />`}</div>
  <//>`;
}

/** @param {{ answer: DeviceAnswer, onEdit: (editing: Promise<boolean>) => unknown }} props */
function Shelves({ answer: { series, series_count, heard_ms, now_ms, changes, offers = [] }, onEdit }) {
  if (!series.length) return "This device has no series any more.";
  const { sensor, device, device_name, room, device_hidden } = series[0];
  const about = [room || "No room", device_hidden && "hidden", heard_ms && `last seen ${format.ago(heard_ms, now_ms)}`];
  /** @param {HomeRow} row */
  function item(row) {
    const key = keyOf(row);
    const edit = html`<${EditButton} label=${row.name} data-key=${key} onPress=${() => onEdit(editSeries(row))} />`;
    return html`<${ValueRow} key=${key} row=${{ ...row, now_ms }}>${isOwner() && edit}<//>`;
  }
  const shelves = SHELVES.map((title, shelf) => {
    const own = series.filter((row) => shelfOf(row) === shelf);
    return own.length > 0 && html`<h3>${title}</h3><ul class="values">${own.map(item)}</ul>`;
  });
  const ignore = html`<${Button} onPress=${() => onEdit(ignoreLike(sensor))}>Ignore devices like this<//>`;
  const ownerButtons = html`<div class="actions">
    <${Button} onPress=${() => onEdit(replaceDevice(device, device_name))}>Replace device<//>
    ${!sensor.startsWith("wired/") && ignore}
    <${Button} class="danger" onPress=${() => onEdit(deleteDevice(device, device_name))}>Delete device<//>
  </div>`;
  const onChange = () => onEdit(Promise.resolve(true));
  const hints = changes
    .filter(({ state }) => state !== "done")
    .map((change) => html`<${Hint} key=${change.id} change=${change} onChange=${onChange} />`);
  const joins = offers.map(
    (offer) => html`<${JoinHint} key=${offer.old_device} offer=${offer} onChange=${onChange} />`,
  );
  const rest = series_count - series.length;
  const restLink = `#/sensors?${new URLSearchParams({ q: device_name })}`;
  return html`<div class="device-top">
      <span class="about muted">${about.filter(Boolean).join(" · ")}</span>
      ${isOwner() && html`<${Button} onPress=${() => onEdit(editDevice(device))}>Edit device<//>`}
    </div>
    ${hints} ${joins} ${shelves}
    ${rest > 0 && html`<p><a href=${restLink}>${format.count(rest)} more on Sensors</a></p>`}
    <${DoneChanges} changes=${changes} onChange=${onChange} />
    ${isOwner() && ownerButtons}
    ${!isOwner() && html`<${OwnerNotice} purpose="rename, hide or move this" />`}`;
}
