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

/** @param {string} text */
const withCommands = (text) => text.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

/** @param {{ warnings?: Proto.ChangeWarning[] }} props */
export const Warnings = ({ warnings = [] }) =>
  warnings.map(({ text }) => html`<${Warning} key=${text}><p>${withCommands(sentence(text))}</p><//>`);
