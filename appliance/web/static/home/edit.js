// @ts-nocheck
// The owner's forms for a series and for a device.
//
// A form shows the values in force, and sends only those that were changed. A value that equals the automatic one is
// reset, so that it follows names and discovery again.

import { call } from "../call.js";
import { breakable, h } from "../dom.js";
import { button, checkbox, dialog, field, FieldError, formDialog, ownerNotice, row, select, toast } from "../forms.js";
import { getJson } from "../call.js";
import { isPinned, mayPin, togglePin, unpinHere } from "../pins.js";
import { keyOf } from "../series.js";
import { isOwner } from "../session.js";

const KINDS = [
  ["measurement", "Measurement"],
  ["meter", "Meter"],
  ["state", "State"],
];
const UNITS = ["°C", "°F", "%", "hPa", "W", "kW", "Wh", "kWh", "V", "A", "m³", "L", "lx", "ppm", "B", "s"];

const valueOf = (part) => part.meant?.() ?? (typeof part.value === "string" ? part.value.trim() : part.value);
const isAlike = (one, other) => one.normalize().toLowerCase() === other.normalize().toLowerCase();

// Returns the fields of a request. parts, now and automatic have the request's fields as their keys.
function changes(parts, now, automatic) {
  const request = { reset: [] };
  for (const [name, part] of Object.entries(parts)) {
    if (valueOf(part) === now[name]) continue;
    if (valueOf(part) === automatic[name]) request.reset.push(name);
    else request[name] = valueOf(part);
  }
  return request;
}

// Sends a request unless it changes nothing. A refusal that names a field is shown beside it.
async function send(method, subject, changed, parts) {
  if (!changed.reset.length && Object.keys(changed).length === 1) return;
  try {
    await call(`DeviceService/${method}`, { ...subject, ...changed });
  } catch (refusal) {
    if (!Object.hasOwn(parts, refusal.field ?? "")) throw refusal;
    const [, most] = /\d+ bytes; at most (\d+)/.exec(refusal.message) ?? [];
    const tooLong = most && `This is too long. Use at most ${most} letters; one such as ü counts as two or more.`;
    throw new FieldError(parts[refusal.field], tooLong || refusal.message);
  }
}

// Tells the automatic value below each text that differs from it, and the part's remark() if it has one.
// Returns the button that fills them all in.
// kept: the names of the parts that it leaves alone.
function offerAutomatic(parts, automatic, kept = []) {
  const showers = Object.entries(parts)
    .filter(([, part]) => part.input.type !== "checkbox")
    .map(([name, part]) => {
      const show = () =>
        part.setHint(
          [valueOf(part) !== automatic[name] && `Automatic: ${automatic[name] || "none"}`, part.remark?.()]
            .filter(Boolean)
            .join(". "),
        );
      part.input.addEventListener("input", show);
      show();
      return show;
    });
  function fill() {
    for (const [name, part] of Object.entries(parts)) {
      if (!kept.includes(name) && !part.input.disabled) part.value = automatic[name];
      part.setError("");
    }
    showers.forEach((show) => show());
  }
  return button("Use automatic", fill, { look: "quiet" });
}

async function read(path, parameters) {
  try {
    return await getJson(`/api/v1/${path}?${new URLSearchParams(parameters)}`);
  } catch (failure) {
    toast(`The form could not be read: ${failure.message}`, "bad");
    return null;
  }
}

const words = (label, value, more) => field(label, { value, autocapitalize: "sentences", ...more });
// A room that exists keeps its spelling, except the device's own: the owner means to correct that.
function roomField(label, own, rooms) {
  const made = words(label, own, { suggestions: rooms });
  const typed = () => made.value.trim();
  const meant = () =>
    rooms.includes(typed()) ? typed() : (rooms.find((room) => room !== own && isAlike(room, typed())) ?? typed());
  const remark = () => meant() !== typed() && `Saved as “${meant()}”, a room that you have already.`;
  return Object.assign(made, { meant, remark });
}

// The list that asks which device is meant, where several have the name in the field.
function deviceChoice(named) {
  const list = select("Which one?", []);
  list.element.hidden = true;
  named.input.addEventListener("input", () => (list.element.hidden = true));
  // Returns the id that was chosen, or the name if it needs no choice.
  async function resolve(name) {
    if (!list.element.hidden && list.value) return list.value;
    const { groups } = await getJson(`/api/v1/home?${new URLSearchParams({ q: name })}`);
    const alike = groups.filter((group) => isAlike(group.name, name));
    if (alike.length < 2) return name;
    const choices = alike.map(({ device, room }) => [device, room ? `${device} (${room})` : device]);
    list.setChoices([["", "Choose…"], ...choices], "");
    list.element.hidden = false;
    throw new FieldError(list, `Several devices are called “${name}”. Choose one.`);
  }
  return { element: list.element, resolve };
}

const wordsOf = (series) => ({ zero: series.words?.[0] ?? "", one: series.words?.[1] ?? "" });
const storedAs = ({ sensor, metric }) =>
  h("p", { class: "stored-as" }, "Stored as ", breakable(sensor), " ", breakable(metric), ", which does not change.");

// Opens the form of a series. Resolves to whether something may have changed.
export async function editSeries(names) {
  const answer = await read("description", { s: keyOf(names) });
  if (!answer) return false;
  const { series, rooms } = answer;
  if (!isOwner()) return offerPin(series);
  const now = { ...series, ...wordsOf(series), device: series.device_name, pinned: isPinned(series) };
  const isMoved = series.device !== answer.automatic.device;
  const { name, unit, kind, diagnostic, hidden, room, device_name: deviceName } = answer.automatic;
  const automatic = { name, unit, kind, diagnostic, hidden, room, device: isMoved ? deviceName : now.device };
  Object.assign(automatic, wordsOf(answer.automatic));
  const parts = {
    name: words("Name", now.name, { placeholder: name }),
    device: words("Device", now.device, { placeholder: automatic.device }),
    room: roomField("Room of the device", now.room, rooms),
    unit: field("Unit", { value: now.unit, suggestions: UNITS }),
    kind: select("Kind", KINDS, { value: now.kind, disabled: answer.is_text }),
    zero: field("Word for 0", { value: now.zero }),
    one: field("Word for 1", { value: now.one }),
    pinned: checkbox("Pin to the top of Home", { value: now.pinned }),
    diagnostic: checkbox("Fold away as a diagnostic", { value: now.diagnostic }),
    hidden: checkbox("Hide from Home", {
      value: now.hidden,
      disabled: series.device_hidden,
      hint: series.device_hidden ? "Its whole device is hidden." : "",
    }),
  };
  parts.unit.remark = () => valueOf(parts.unit) !== now.unit && "Only the label changes. Numbers are not converted.";
  const which = deviceChoice(parts.device);
  async function onSubmit() {
    const { zero, one, ...others } = parts;
    const changed = changes(others, now, automatic);
    if (changed.device) changed.device = await which.resolve(changed.device);
    const isAs = (values) => valueOf(zero) === values.zero && valueOf(one) === values.one;
    if (parts.kind.value === "state" && !isAs(now)) {
      if (isAs(automatic)) changed.reset.push("words");
      else changed.words = [valueOf(zero), valueOf(one)];
    }
    // The owner's words make a state, so they go when it becomes something else.
    if (now.kind === "state" && parts.kind.value !== "state") changed.reset.push("words");
    if (changed.kind) changed.kind = `KIND_${changed.kind.toUpperCase()}`;
    const subject = { sensor: series.sensor, metric: series.metric, replace: true };
    await send("SetDescription", subject, changed, { ...parts, words: one });
    if (changed.pinned === false) unpinHere(series);
  }
  const stateWords = h("div", {}, row(parts.zero, parts.one));
  const showWords = () => (stateWords.hidden = answer.is_text || parts.kind.value !== "state");
  parts.kind.input.addEventListener("change", showWords);
  showWords();
  const useAutomatic = offerAutomatic(parts, automatic, ["room", "pinned"]);
  useAutomatic.addEventListener("click", showWords);
  const switches = h("div", {}, parts.pinned.element, parts.diagnostic.element, parts.hidden.element);
  return formDialog(
    series.title,
    [
      storedAs(series),
      parts.name,
      row(parts.device, parts.room),
      which,
      row(parts.unit, parts.kind),
      stateWords,
      switches,
    ],
    { onSubmit, buttons: [useAutomatic] },
  );
}

// A reader who is not the owner can only pin, in this browser.
async function offerPin(series) {
  const before = isPinned(series);
  async function toggle() {
    await togglePin(series);
    opened.close();
  }
  const pin = mayPin(series) && h("p", {}, button(before ? "Unpin" : "Pin to Home in this browser", toggle));
  const opened = dialog(series.title, storedAs(series), pin, ownerNotice("rename, hide or move this"));
  await opened.closed;
  return isPinned(series) !== before;
}

// Opens the form of the device with this id. Resolves to whether something may have changed.
export async function editDevice(id) {
  const answer = await read("device", { id });
  if (!answer?.series.length) return Boolean(answer);
  const { device_name: name, room, device_hidden: hidden } = answer.series[0];
  const parts = {
    name: words("Name", name, { placeholder: answer.automatic.name }),
    room: roomField("Room", room, answer.rooms),
    hidden: checkbox("Hide from Home", {
      value: hidden,
      hint: "Its readings are still stored, and its alarms still ring.",
    }),
  };
  const onSubmit = () =>
    send("SetDevice", { device: id }, changes(parts, { name, room, hidden }, answer.automatic), parts);
  return formDialog(`Edit ${name}`, Object.values(parts), {
    onSubmit,
    buttons: [offerAutomatic(parts, answer.automatic)],
  });
}
