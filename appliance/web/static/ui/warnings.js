// Shows the node's warnings of a destructive request, which the commands show too.

import { call } from "../call.js";
import { sentence } from "./forms.js";
import { Warning } from "./parts.js";
import { html } from "./preact.js";

/** @import { Proto, ProtoInput } from "#api" */

/**
 * Ask for the warnings. A node that cannot give them must not keep the owner from making room on it.
 * @param {ProtoInput.ListWarningsRequest} request @returns {Promise<Proto.ChangeWarning[]>}
 */
export const warningsOf = (request) =>
  call("WarningService/ListWarnings", request).then(
    ({ warnings }) => warnings,
    (error) => [{ code: "", text: `what else this affects is not known: ${error.message}` }],
  );

/** The node knows neither the reader's zone nor language. @param {string} text */
const withLocalDates = (text) =>
  text.replace(/\d{4}-\d\d-\d\dT\d\d:\d\d:[\d.]+Z/g, (time) =>
    new Date(time).toLocaleDateString(undefined, { dateStyle: "long" }),
  );

/** @param {string} text */
export const withCommands = (text) =>
  text.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

/** @param {{ warnings?: Proto.ChangeWarning[] }} props */
export const Warnings = ({ warnings = [] }) =>
  warnings.length > 0 &&
  html`<${Warning}><div class="form">
    ${warnings.map(({ text }) => html`<p key=${text}>${withCommands(withLocalDates(sentence(text)))}</p>`)}
  </div><//>`;
