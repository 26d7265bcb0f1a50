// The notices below a plot that lead to a correction: the node's caveats, and the value of a probe that has failed.

import * as format from "../format.js";
import { reloadIfOutdated } from "../outdated.js";
import { isOwner } from "../session.js";
import { Button } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { spanText } from "./caption.js";
import { caveatsAt, isDoubt } from "./caveats.js";
import { hasLostProbe, LOST, probeRange } from "./correcting/probe.js";

/** @import { Drawn } from "./lines.js" */

const SHOWN_MAX = 3;
const DETAILS_MAX = 20;

/**
 * Return the span of the readings in doubt. A caveat begins at the last good reading. It ends at the next good one, or
 * at the one that has fallen or jumped.
 * @param {import("#api").ChartCaveat} caveat
 */
const doubtedSpan = ({ reason, start, end }) => [
  Math.floor(start) + 1,
  Math.floor(end) + (reason === "skipped" ? 0 : 1),
];

/**
 * Show the caveats of the tapped window, or else the chart's first one.
 * @param {{ chart: import("./load.js").Chart, tapped?: [time: number, reach: number] }} props
 */
export function Findings({ chart, tapped }) {
  /** @param {Drawn} drawn @param {string} text @param {string | false} action @param {object} begun */
  function notice(drawn, text, action, begun) {
    const open = async () =>
      (await import("./correcting/sheet.js").catch(reloadIfOutdated)).correct({ drawn, chart, ...begun });
    return html`<li>
      <p>⚠ ${chart.drawn.length > 1 && html`<bdi>${drawn.answer.title}</bdi>: `}${text}</p>
      ${action && isOwner() && html`<${Button} onPress=${open}>${action}<//>`}
    </li>`;
  }
  const probes = chart.drawn
    .filter(({ answer }) => hasLostProbe(answer))
    .map((drawn) =>
      notice(drawn, `A probe sends ${LOST} when its cable is loose.`, "Hide these…", {
        values: { kind: "KIND_RANGE", ...probeRange(drawn.answer, LOST) },
      }),
    );
  const all = chart.drawn.flatMap((drawn) => drawn.answer.caveats.map((caveat) => ({ drawn, caveat })));
  const touched = tapped ? chart.drawn.flatMap((drawn) => caveatsAt(drawn, ...tapped)) : [];
  const shown = touched.length
    ? all.filter(({ caveat }) => touched.includes(caveat)).slice(0, SHOWN_MAX)
    : all.slice(0, 1);
  const caveats = shown.map(({ drawn, caveat }) =>
    notice(drawn, `${spanText([caveat.start, caveat.end])}: ${caveat.text}`, isDoubt(caveat) && "Correct this…", {
      span: doubtedSpan(caveat),
    }),
  );
  const details = chart.drawn.flatMap(({ answer }) =>
    answer.details.map(({ start, end, text }) => ({ title: answer.title, span: [start, end], text })),
  );
  const folded = html`<details class="hint">
    <summary>${details.length === 1 ? "1 detail that changes" : `${format.count(details.length)} details that change`} little</summary>
    ${details.slice(0, DETAILS_MAX).map(({ title, span, text }) => html`<p>${chart.drawn.length > 1 && html`<bdi>${title}</bdi>: `}${spanText(span)}: ${text}</p>`)}
    ${details.length > DETAILS_MAX && html`<p>Zoom in for the others.</p>`}
  </details>`;
  const restCount = all.length - shown.length;
  return html`<div class="findings" role="status">
    ${probes.length + caveats.length > 0 && html`<ul>${probes}${caveats}</ul>`}
    ${restCount > 0 && html`<p class="hint">${format.count(restCount)} more: tap a mark in the plot, or zoom in.</p>`}
    ${details.length > 0 && folded}
  </div>`;
}
