// @ts-nocheck
// A section of Settings, which loads by itself, and the rows of its lists.

import { card } from "../connect/parts.js";
import { breakable, h, setText } from "../dom.js";
import { button, dialog } from "../forms.js";

// build(reload) returns the contents, and calls `reload` after a change. One section that fails leaves the others.
export function section(title, build) {
  const body = h("div", { class: "form" }, h("p", { class: "hint" }, "Loading …"));
  const error = h("p", { class: "error", role: "alert" });
  const element = card(title, error, body);
  element.tabIndex = -1;
  async function reload() {
    let parts;
    try {
      parts = await build(reload);
      setText(error, "");
    } catch (failure) {
      parts = [actions(button("Try again", reload))];
      setText(error, failure.message);
    }
    const hadFocus = body.contains(document.activeElement);
    body.replaceChildren(...parts.filter(Boolean));
    if (hadFocus) element.focus({ preventScroll: true });
  }
  reload();
  return element;
}

export const actions = (...buttons) => h("div", { class: "actions" }, ...buttons);
export const items = (rows, emptyText) =>
  rows.length ? h("ul", { class: "items" }, rows) : emptyText && h("p", { class: "hint" }, emptyText);

export const item = (name, about, ...buttons) =>
  h("li", {}, h("div", {}, h("strong", {}, breakable(name)), h("p", { class: "hint" }, about)), ...buttons);

// Returns a button that opens a question, and reloads its section if the answer changed something.
export const asking = (label, ask, reload, options) => button(label, async () => (await ask()) && reload(), options);

// Shows a secret that the node does not show again.
export function showOnce(title, text, ...values) {
  const done = button("Done", () => opened.close(), { look: "primary" });
  const opened = dialog(title, h("div", { class: "form" }, h("p", {}, text), ...values, actions(done)));
}
