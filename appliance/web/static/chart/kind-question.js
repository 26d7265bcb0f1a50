// Asks the owner what a series of energy or volume is, because its readings cannot tell how they add up.

import { call } from "../call.js";
import { kindOf, KINDS } from "../kinds.js";
import { isOwner } from "../session.js";
import { Button } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { isDoubt } from "./caveats.js";
import { mayBeMeter } from "./units.js";

/** @import { ChartAnswer } from "#api" */

/** @type {[import("../kinds.js").OwnersKind, string][]} */
const EXAMPLES = [
  ["lifetime", "such as a utility's meter"],
  ["restarting", "such as today's energy"],
  ["net", "with use and feed-in on one dial"],
  ["amount", "as in most files of utilities"],
  ["measurement", "such as the level of a tank or battery"],
];

/** @param {ChartAnswer} answer */
function needsKind(answer) {
  if (!mayBeMeter(answer)) return false;
  return !answer.has_kind || (kindOf(answer) === "meter" && answer.caveats.some(isDoubt));
}

/** Ask about one series at a time. @param {{ chart: import("./load.js").Chart, onChange: () => unknown }} props */
export function KindQuestion({ chart, onChange }) {
  const answer = chart.drawn.map((each) => each.answer).find(needsKind);
  if (!answer || !isOwner()) return null;
  const { sensor, metric, title, has_kind } = answer;
  /** @param {import("../kinds.js").OwnersKind} kind */
  async function declare(kind) {
    await call("DeviceService/SetDescription", { sensor, metric, replace: true, ...KINDS[kind].request });
    await onChange();
  }
  const buttons = EXAMPLES.filter(([kind]) => kind !== "measurement" || !has_kind).map(
    ([kind, example]) =>
      html`<${Button} key=${kind} onPress=${() => declare(kind)}>${KINDS[kind].words} <small>${example}</small><//>`,
  );
  return html`<div class="kind-question" role="group" aria-label=${`The kind of ${title}`}>
    <p><strong>What is <bdi>${title}</bdi>?</strong> ${has_kind ? "Its total depends on that." : "Then it gets a total."}</p>
    <div>${buttons}</div>
  </div>`;
}
