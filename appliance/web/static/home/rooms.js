// The owner's form that gives one room to many devices.

import { call } from "../call.js";
import * as format from "../format.js";
import { Dialog, openDialog } from "../ui/dialogs.js";
import { Checkbox, Field, Form, useForm } from "../ui/forms.js";
import { useAnswer } from "../ui/hooks.js";
import { Button, ErrorLine, toast } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";
import { roomMeant } from "./edit.js";

const SEARCH_AFTER_MS = 200;
const LISTED_MAX = 200;

/** Open the form. @param {string[]} rooms those that exist */
export const giveRooms = (rooms) => openDialog(html`<${RoomsForm} rooms=${rooms} />`);

/** @param {{ rooms: string[] }} props */
function RoomsForm({ rooms }) {
  // The box of a device is named by its id after a space, which no other field begins with.
  const form = useForm(/** @type {import("../ui/forms.js").Values} */ ({ room: "", search: "" }));
  const [known, setKnown] = useState(rooms);
  const search = `${form.values.search}`;
  const ask = () => call("DeviceService/ListDevices", { search, consistency: "CONSISTENCY_LOCAL" });
  const { answer, error, reload } = useAnswer(ask, [search], { after_ms: SEARCH_AFTER_MS });
  const found = (answer ?? []).flatMap(({ devices }) => devices).filter(({ hidden }) => !hidden);
  found.sort((a, b) => format.compareNames(a.room, b.room) || format.compareNames(a.name, b.name));
  const listed = found.slice(0, LISTED_MAX);
  const ticked = Object.keys(form.values).filter((name) => name.startsWith(" ") && form.values[name]);

  /** The form stays open for the next room. After a failure, the devices that are left stay ticked. */
  async function save() {
    if (!ticked.length) throw new Error("Tick the devices of this room.");
    const room = roomMeant(`${form.values.room}`.trim(), "", [...known, ...found.map((each) => each.room)]);
    try {
      for (const name of ticked) {
        await call("DeviceService/SetDevice", { device: name.slice(1), room });
        form.set({ [name]: false });
      }
    } finally {
      reload();
    }
    toast(`${format.counted(ticked.length, "device")} moved to ${room}.`);
    setKnown([...new Set([...known, room])]);
    form.set({ room: "", search: "" });
  }
  const tickAll = () => form.set(Object.fromEntries(listed.map(({ device }) => [` ${device}`, true])));
  return html`<${Dialog} title="Give devices a room">
    <${Form} form=${form} onSubmit=${save} submit=${ticked.length ? `Move ${format.counted(ticked.length, "device")}` : "Move"}
      buttons=${html`<${Button} onPress=${tickAll}>Tick all<//>`}>
      <${Field} name="room" label="Room" required suggestions=${known} autocapitalize="sentences" />
      <${Field} name="search" label="Find devices" type="search" />
      <${ErrorLine} error=${error} />
      <div class="room-choices">
        ${listed.map(
          ({ device, name, room }) => html`<${Checkbox} key=${device} name=${` ${device}`}
            label=${html`${name} <small class="muted">${room}</small>`} />`,
        )}
        <p class="hint">${found.length > listed.length && `Search to find ${found.length - listed.length} more.`}</p>
      </div>
    <//>
  <//>`;
}
