// Forms: their values, labelled fields, the checks before a form is sent, and refusals beside the field that they name.

import { useId } from "./hooks.js";
import { ErrorLine, useBusy } from "./parts.js";
import { createContext, html, useContext, useState } from "./preact.js";

/**
 * @import { Children } from "./preact.js"
 * @typedef {Record<string, string | boolean>} Values
 * @typedef {HTMLInputElement & { check?: () => unknown }} Input
 * @typedef {{ name: string, label: Children, hint?: Children, check?: (value: any) => unknown,
 *   onChange?: (value: any) => void }} FieldProps
 *   `check` returns a message for a wrong value. Other props are attributes: type, required, placeholder, inputmode.
 */

/** A wrong value. Throw it from `onSubmit` to show the message beside the field with that name. */
export class FieldError extends Error {
  /** @param {string} field @param {string} message */
  constructor(field, message) {
    super(message);
    this.field = field;
  }
}

/**
 * Return the state of a form whose values the page reads or changes before it is sent.
 * @template {Values} V @param {V} first
 */
export function useForm(first) {
  const [values, setValues] = useState(first);
  const [errors, setErrors] = useState(/** @type {Record<string, string>} */ ({}));
  /** Change values, and clear their errors. @param {Partial<V>} changed */
  function set(changed) {
    setValues((before) => ({ ...before, ...changed }));
    setErrors((before) => Object.fromEntries(Object.entries(before).filter(([name]) => !(name in changed))));
  }
  return { values, errors, set, setErrors };
}

/** @typedef {ReturnType<typeof useForm<Values>>} FormState */

/** The state that fields read and change. `Form` provides it, and so can a page whose fields are sent nowhere. */
export const FormContext = createContext(/** @type {FormState} */ ({}));

/** Return a text of the node as a sentence. @param {string} text */
export const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}${/[.!?…]$/.test(text) ? "" : "."}`;

/** Return the lines of a field that are not blank. @param {string} text */
export const linesOf = (text) => text.split("\n").flatMap((line) => line.trim() || []);

/** @param {Input} input */
const faultOf = (input) =>
  input.required && !input.value.trim() ? "Fill this in." : input.validationMessage || input.check?.();

/**
 * Show a form. It checks its visible fields, awaits `onSubmit`, and shows what that throws. A refusal of the node
 * stands beside the field that has the name of the request's field.
 * @param {{ form?: FormState, values?: Values, onSubmit: (values: any) => unknown, onCancel?: () => void,
 *   submit?: string, look?: string, buttons?: Children, children: Children }} props
 *   `form` is from `useForm`. Without it, `values` are the first values. `buttons` stand beside the one that submits.
 */
export function Form({ form, values = {}, onSubmit, onCancel, submit = "Save", look = "primary", buttons, children }) {
  const own = useForm(values);
  const state = form ?? own;
  const [error, setError] = useState("");
  const busy = useBusy();
  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  function send(event) {
    event.preventDefault();
    setError("");
    const element = event.currentTarget;
    const inputs = () =>
      /** @type {Input[]} */ ([...element.elements]).filter(
        (each) => each.name && !each.closest("[hidden], :disabled"),
      );
    /** @param {[Input, unknown][]} faults */
    function show(faults) {
      state.setErrors(Object.fromEntries(faults.map(([input, text]) => [input.name, String(text)])));
      faults[0]?.[0].closest("details")?.setAttribute("open", "");
      faults[0]?.[0].focus();
      return faults.length;
    }
    /** @param {Error & { field?: string, description?: string }} failure */
    function refuse({ field = "", description, message }) {
      const input = inputs().find(({ name }) => field.split(/\W/).includes(name));
      if (input) show([[input, description ? sentence(description) : message]]);
      else setError(message);
    }
    const faults = inputs().map((input) => /** @type {[Input, unknown]} */ ([input, faultOf(input)]));
    // The work may show the field that it then refuses, so the refusal waits for that render.
    const onError = (/** @type {Error} */ failure) => queueMicrotask(() => refuse(failure));
    if (!show(faults.filter(([, text]) => text))) busy.run(() => onSubmit(state.values), onError);
  }
  return html`<form class="form" novalidate onSubmit=${send}>
    <${FormContext} value=${state}>${children}<//>
    <${ErrorLine} error=${error} />
    <div class="actions">
      ${buttons}
      ${onCancel && html`<button type="button" onClick=${onCancel}>Cancel</button>`}
      <button type="submit" class=${look} ...${busy.attributes}>${submit}</button>
    </div>
  </form>`;
}

/**
 * Return the attributes of a field's input, and the lines below it.
 * @param {Omit<FieldProps, "label">} props @param {"value" | "checked"} property where the input keeps its value
 */
function useField({ name, hint, check, onChange, ...attributes }, property = "value") {
  const { values, errors, set } = useContext(FormContext);
  const id = useId();
  /** @param {{ currentTarget: Input }} event */
  function onInput({ currentTarget }) {
    set({ [name]: currentTarget[property] });
    onChange?.(currentTarget[property]);
  }
  const input = {
    id,
    name,
    [property]: values[name] ?? "",
    onInput,
    ref: (/** @type {Input | null} */ element) =>
      void Object.assign(element ?? {}, { check: () => check?.(values[name]) }),
    "aria-describedby": `${id}-hint ${id}-error`,
    "aria-invalid": errors[name] ? true : undefined,
    ...attributes,
  };
  const lines = html`<p class="hint" id=${`${id}-hint`}>${hint || null}</p>
    <${ErrorLine} id=${`${id}-error`} error=${errors[name]} />`;
  return { id, input, lines };
}

/**
 * @param {FieldProps & { suggestions?: string[], multiline?: boolean }} props
 *   `suggestions`: texts that the browser offers
 */
export function Field({ label, suggestions, multiline, ...props }) {
  const { id, input, lines } = useField(props);
  const list = suggestions && `${id}-list`;
  const attributes = { autocomplete: "off", autocapitalize: "off", spellcheck: false, list, ...input };
  return html`<div class="field">
    <label for=${id}>${label}</label>
    ${multiline ? html`<textarea rows="3" ...${attributes} />` : html`<input type="text" ...${attributes} />`}
    ${lines}
    ${suggestions && html`<datalist id=${list}>${suggestions.map((text) => html`<option value=${text} />`)}</datalist>`}
  </div>`;
}

/** @param {FieldProps & { choices: (string | string[])[] }} props `choices`: texts, or pairs of value and text */
export function Select({ label, choices, ...props }) {
  const { id, input, lines } = useField(props);
  const pairs = choices.map((each) => (Array.isArray(each) ? each : [each, each]));
  return html`<div class="field">
    <label for=${id}>${label}</label>
    <select ...${input}>${pairs.map(([value, text]) => html`<option value=${value}>${text}</option>`)}</select>
    ${lines}
  </div>`;
}

/** @param {FieldProps} props */
export function Checkbox({ label, ...props }) {
  const { input, lines } = useField(props, "checked");
  return html`<div class="field check">
    <label><input type="checkbox" ...${input} /><span>${label}</span></label>
    ${lines}
  </div>`;
}

/** Put fields side by side where there is room. @param {{ children: Children }} props */
export const Row = ({ children }) => html`<div class="field-row">${children}</div>`;
