// The corrections of a series in its card: the way to a new one, and those that apply.

import { call } from "../../call.js";
import * as format from "../../format.js";
import { reloadIfOutdated } from "../../outdated.js";
import { keyOf } from "../../series.js";
import { isOwner } from "../../session.js";
import { confirm } from "../../ui/dialogs.js";
import { useAnswer, useListener } from "../../ui/hooks.js";
import { Button } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { sentenceOf } from "./words.js";

/**
 * @import { Proto } from "#api"
 * @typedef {import("./sheet.js").Props} Props
 * @typedef {{ showsStruck: boolean, onShowStruck: (isWanted: boolean) => void }} StruckSwitch
 */

const LIST_EVERY_MS = 60_000;

/** @param {Props} props */
export function CorrectButton({ drawn, chart }) {
  const open = async () => (await import("./sheet.js").catch(reloadIfOutdated)).correct({ drawn, chart });
  return html`<${Button} aria-label=${`Correct ${drawn.answer.title}`} hidden=${!isOwner()} onPress=${open}>Correct<//>`;
}

/**
 * Return the corrections of a series and of those that it continues.
 * @param {import("./words.js").Name} name @returns {Promise<Proto.Correction[]>}
 */
async function listOf({ sensor, metric }) {
  const parts = await call("CorrectionService/ListCorrections", { sensor, metric, consistency: "CONSISTENCY_LOCAL" });
  const own = parts.flatMap((each) => each.corrections);
  const link = own.find(({ kind }) => kind === "KIND_CONTINUE");
  return link ? [...own, ...(await listOf({ sensor: link.old_sensor, metric: link.old_metric }))] : own;
}

/** @param {Pick<Props, "drawn"> & StruckSwitch} props */
export function Corrections({ drawn, showsStruck, onShowStruck }) {
  const { answer } = drawn;
  const { answer: found = [], reload } = useAnswer(() => listOf(answer), [keyOf(answer)], { every_ms: LIST_EVERY_MS });
  useListener(document, "corrections", reload);
  if (!found.length) return null;

  /** @param {Proto.Correction} correction */
  async function undo(correction) {
    const onConfirm = () => call("CorrectionService/DeleteCorrection", { id: correction.id });
    await confirm("Undo this correction?", sentenceOf(correction, answer), { action: "Undo", onConfirm });
    document.dispatchEvent(new Event("corrections"));
  }
  const items = [...found]
    .sort((a, b) => Number(b.id) - Number(a.id))
    .map((each) => {
      const text = sentenceOf(each, answer);
      return html`<li key=${each.id}>
        <span>${text}</span>
        ${isOwner() && html`<${Button} aria-label=${`Undo: ${text}`} onPress=${() => undo(each)}>Undo<//>`}
      </li>`;
    });
  const strikes = found.some(({ kind }) => kind === "KIND_STRIKE" || kind === "KIND_RANGE");
  return html`<details class="corrections">
    <summary>${format.counted(found.length, "correction applies", "corrections apply")}</summary>
    <ul>${items}</ul>
    <div class="check" hidden=${!showsStruck && !(strikes && drawn.look !== "timeline")}>
      <label>
        <input type="checkbox" checked=${showsStruck} onChange=${() => onShowStruck(!showsStruck)} />
        Show struck readings in grey
      </label>
    </div>
  </details>`;
}
