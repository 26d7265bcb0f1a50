// @ts-nocheck
// The small parts that Connect and Settings share.

import { h } from "../dom.js";
import { FieldError } from "../forms.js";

const POLL_MS = 1500;

export const milliseconds = (unixNano) => Number(unixNano) / 1e6;
export const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}${/[.!?…]$/.test(text) ? "" : "."}`;
export const linesOf = (text) =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);

export const card = (title, ...parts) =>
  h("section", { class: "card part", "aria-label": title }, h("h2", {}, title), ...parts);
export const warning = (...parts) => h("div", { class: "notice caution" }, ...parts);

// Awaits a call, and shows the refusal of a field beside the form's field. fields: by a word of the request's field.
export async function refusedAt(fields, calling) {
  try {
    return await calling;
  } catch (failure) {
    const word = failure.field?.split(/\W/).find((each) => Object.hasOwn(fields, each));
    if (!word) throw failure;
    throw new FieldError(fields[word], sentence(failure.message.replace(`${failure.field}: `, "")));
  }
}

// Returns a function that rebuilds an element only when its data has changed, so that focus and selection stay.
export function showing(element, build) {
  let shown;
  return (data) => {
    const key = JSON.stringify(data);
    if (key !== shown) element.replaceChildren(...[build(data)].flat().filter(Boolean));
    shown = key;
  };
}

// Runs the work again and again while the page is visible, and shows its failure in `error`. Returns { now, stop }.
export function poll(work, error) {
  let timer;
  let isStopped = false;
  async function now() {
    try {
      if (!document.hidden) await work();
      error.textContent = "";
    } catch (failure) {
      error.textContent = failure.message;
    }
    clearTimeout(timer);
    if (!isStopped) timer = setTimeout(now, POLL_MS);
  }
  now();
  return {
    now,
    stop() {
      isStopped = true;
      clearTimeout(timer);
    },
  };
}
