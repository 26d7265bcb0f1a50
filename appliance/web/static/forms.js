// @ts-nocheck
// The parts of forms: labelled fields, a form with its busy state and errors, dialogs, and values to copy.
//
// A field is { element, input, value, setError(text), check() }. Put its `element` into form().

import { h, setText } from "./dom.js";

const COPIED_MS = 2000;
const TOAST_MS = 4000;

const fields = new WeakMap();
let idCount = 0;

const newId = () => `field-${(idCount += 1)}`;
const elementOf = (part) => part?.element ?? part;
const elementsOf = (parts) => [parts].flat(Infinity).map(elementOf);

// Throw it from onSubmit to show the message beside a field.
export class FieldError extends Error {
  constructor(field, message) {
    super(message);
    this.field = field;
  }
}

// check: returns a message for a wrong value. property: where the input keeps its value.
function labelled(label, input, { hint, check, onChange, property = "value" }) {
  input.id ||= newId();
  const isBox = property === "checked";
  const hintLine = h("p", { class: "hint", id: `${input.id}-hint` }, hint);
  const error = h("p", { class: "error", id: `${input.id}-error`, role: "alert" });
  input.setAttribute("aria-describedby", `${hintLine.id} ${error.id}`);
  const parts = isBox ? [h("label", {}, input, h("span", {}, label))] : [h("label", { for: input.id }, label), input];
  const made = {
    element: h("div", { class: isBox ? "field check" : "field" }, ...parts, hintLine, error),
    input,
    get value() {
      return input[property];
    },
    set value(value) {
      input[property] = value;
    },
    setHint: (text) => setText(hintLine, text),
    setError(text) {
      setText(error, text);
      if (text) input.setAttribute("aria-invalid", "true");
      else input.removeAttribute("aria-invalid");
    },
    check() {
      if (input.required && !isBox && !input.value.trim()) return "Fill this in.";
      return input.validationMessage || check?.(made.value) || "";
    },
  };
  input.addEventListener("input", () => {
    made.setError("");
    onChange?.(made.value);
  });
  fields.set(input, made);
  return made;
}

// suggestions: texts that the browser offers. Other options are attributes: type, required, placeholder, inputmode.
export function field(label, { value = "", hint, check, onChange, suggestions, multiline, ...attributes } = {}) {
  const plain = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
  const input = multiline
    ? h("textarea", { rows: 3, ...plain, ...attributes })
    : h("input", { type: "text", ...plain, ...attributes });
  input.value = value;
  const made = labelled(label, input, { hint, check, onChange });
  const list = h("datalist", { id: `${input.id}-list` });
  made.suggest = (texts) => {
    list.replaceChildren(...texts.map((text) => h("option", { value: text })));
    input.setAttribute("list", list.id);
    made.element.append(list);
  };
  if (suggestions) made.suggest(suggestions);
  return made;
}

// choices: texts, or pairs of value and text.
export function select(label, choices, { value, hint, check, onChange, ...attributes } = {}) {
  const input = h("select", attributes);
  const made = labelled(label, input, { hint, check, onChange });
  made.setChoices = (all, chosen = input.value) => {
    const pairs = all.map((each) => (Array.isArray(each) ? each : [each, each]));
    input.replaceChildren(...pairs.map(([each, text]) => h("option", { value: each }, text)));
    if (pairs.some(([each]) => String(each) === String(chosen))) input.value = chosen;
  };
  made.setChoices(choices, value);
  return made;
}

export function checkbox(label, { value = false, hint, check, onChange, ...attributes } = {}) {
  const input = h("input", { type: "checkbox", checked: value, ...attributes });
  return labelled(label, input, { hint, check, onChange, property: "checked" });
}

// Puts fields side by side where there is room.
export const row = (...parts) => h("div", { class: "field-row" }, ...elementsOf(parts));

// Runs the work with its button marked as busy, and hands a failure to onError. A second press meanwhile does nothing.
async function whileBusy(pressed, work, onError) {
  if (pressed.hasAttribute("aria-busy")) return;
  // Not `disabled`, which would drop the keyboard's focus.
  pressed.setAttribute("aria-busy", "true");
  try {
    await work();
  } catch (failure) {
    onError(failure);
  } finally {
    pressed.removeAttribute("aria-busy");
  }
}

// Returns a button that is busy while onPress runs. A failure is shown in `error`, or else as a toast.
// look: "primary", "danger" or "quiet".
export function button(label, onPress, { look, error, ...attributes } = {}) {
  const made = h("button", { type: "button", class: look, ...attributes }, label);
  made.addEventListener("click", () => {
    if (error) setText(error, "");
    const show = (failure) => (error ? setText(error, failure.message) : toast(failure.message, "bad"));
    whileBusy(made, onPress, show);
  });
  return made;
}

// Returns a form. It checks its visible fields, awaits onSubmit, and shows what that throws.
// parts: fields and elements. buttons: more of them, beside the one that submits.
export function form(parts, { submit = "Save", onSubmit, onCancel, buttons = [], look = "primary" }) {
  const error = h("p", { class: "error", role: "alert" });
  const send = h("button", { type: "submit", class: look }, submit);
  const cancel = onCancel && h("button", { type: "button", onclick: onCancel }, "Cancel");
  const actions = h("div", { class: "actions" }, ...buttons, cancel, send);
  const made = h("form", { class: "form", novalidate: true }, ...elementsOf(parts), error, actions);
  function show(failure) {
    if (!(failure instanceof FieldError)) return setText(error, failure.message);
    failure.field.setError(failure.message);
    failure.field.input.focus();
  }
  made.addEventListener("submit", (event) => {
    event.preventDefault();
    setText(error, "");
    const inUse = [...made.elements].filter((input) => fields.has(input) && !input.closest("[hidden], :disabled"));
    const wrong = inUse.filter((input) => {
      const message = fields.get(input).check();
      fields.get(input).setError(message);
      return message;
    });
    if (!wrong.length) return whileBusy(send, onSubmit, show);
    wrong[0].closest("details")?.setAttribute("open", "");
    wrong[0].focus();
  });
  return made;
}

// Adds a step to the history, so that Back closes the dialog on top and stays on the page.
function catchBack() {
  if (history.state === "dialog") return;
  history.replaceState("below dialog", "");
  history.pushState("dialog", "");
  addEventListener("popstate", onBack);
}

function onBack({ state }) {
  if (state !== "below dialog") return;
  history.replaceState(null, "");
  const open = [...document.querySelectorAll("dialog[open]")];
  // The dialog was closed in another way, so the reader means the page before.
  if (!open.length) return history.back();
  open.pop().close();
  if (open.length) catchBack();
}

// Opens a dialog, which is a sheet from the bottom on a phone. Back closes it, and so does leaving the page.
// Returns { element, body, close(), closed }; `closed` is a promise.
export function dialog(title, ...parts) {
  const id = newId();
  const close = () => element.close();
  const body = h("div", { class: "sheet-body" }, ...elementsOf(parts));
  const cross = h("button", { type: "button", class: "quiet", "aria-label": "Close", onclick: close }, "✕");
  const head = h("div", { class: "sheet-head" }, h("h2", { id, tabindex: -1, autofocus: true }, title), cross);
  const element = h("dialog", { class: "sheet", "aria-labelledby": id }, head, body);
  const closed = new Promise((resolve) => element.addEventListener("close", resolve));
  addEventListener("hashchange", close);
  closed.then(() => {
    removeEventListener("hashchange", close);
    element.remove();
  });
  document.body.append(element);
  element.showModal();
  catchBack();
  return { element, body, close, closed };
}

// Opens a form in a dialog, which closes when onSubmit succeeds. Resolves to whether it did.
export async function formDialog(title, parts, { onSubmit, ...options }) {
  let isDone = false;
  async function submit() {
    await onSubmit?.();
    isDone = true;
    opened.close();
  }
  const opened = dialog(title, form(parts, { ...options, onSubmit: submit, onCancel: () => opened.close() }));
  await opened.closed;
  return isDone;
}

// Asks before a step that cannot be undone. Resolves to whether the reader agreed and onConfirm succeeded.
export const confirm = (title, text, { action = "Delete", look = "danger", onConfirm } = {}) =>
  formDialog(title, [h("p", {}, text)], { submit: action, look, onSubmit: onConfirm });

// Says for some seconds that something was done. look: "good" or "bad".
export function toast(text, look = "good") {
  document.querySelector(".toast")?.remove();
  const element = h("p", { class: `toast ${look}`, role: look === "bad" ? "alert" : "status" });
  // An open dialog covers everything outside it.
  ([...document.querySelectorAll("dialog[open]")].at(-1) ?? document.body).append(element);
  // A screen reader announces only a change.
  setTimeout(() => setText(element, text));
  setTimeout(() => element.remove(), look === "bad" ? 3 * TOAST_MS : TOAST_MS);
}

async function copy(code) {
  try {
    await navigator.clipboard.writeText(code.textContent);
    return true;
  } catch {
    // A page without TLS has no clipboard. The text stays selected, for a copy by hand.
    getSelection().selectAllChildren(code);
    return document.execCommand("copy");
  }
}

// Returns a labelled value with a button that copies it. The text may have several lines.
export function copyable(label, text, { hint } = {}) {
  const code = h("code", {}, text);
  const press = h("button", { type: "button", "aria-label": `Copy ${label}`.trim() }, "Copy");
  press.addEventListener("click", async () => {
    setText(press, (await copy(code)) ? "Copied" : "Selected");
    setTimeout(() => setText(press, "Copy"), COPIED_MS);
  });
  return h(
    "div",
    { class: "field copyable" },
    label ? h("span", { class: "label" }, label) : null,
    h("div", {}, code, press),
    hint ? h("p", { class: "hint" }, hint) : null,
  );
}

// Tells a visitor how to become the owner. purpose: for example "set alarms".
export const ownerNotice = (purpose = "change this") =>
  h(
    "p",
    { class: "notice" },
    `Log in as the owner to ${purpose}: run `,
    h("code", {}, "sudo raftberry login"),
    " on a node and open its link.",
  );
