// The card of a series below the chart: its names, its statistics in the span, and what can be done with it.

import * as format from "../format.js";
import { live } from "../live.js";
import { reloadIfOutdated } from "../outdated.js";
import { isPinned, mayPin, togglePin } from "../pins.js";
import { isOwner } from "../session.js";
import { Menu } from "../ui/menu.js";
import { breakable, Button, Dot, toast } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";
import { ownName } from "../ui/series-picker.js";
import { barName, barText, hasBars } from "./bars.js";
import { statisticsToShow } from "./chart-statistics.js";
import { CorrectButton, Corrections } from "./correcting/list.js";
import { billOf, money, sumOf, unpricedText } from "./costs.js";
import { hasTimeline, lasting, moments, statesOf } from "./timeline.js";

/**
 * @import { Extreme } from "#api"
 * @import { Drawn } from "./lines.js"
 */

const STATISTICS_MAX = 12;
const CHANGES_SHOWN = 10;

/**
 * @param {{ drawn: Drawn, chart: import("./load.js").Chart, onChange: () => unknown, onRemove: () => void,
 *   onShow: (range: number[]) => void }
 *   & import("./correcting/list.js").StruckSwitch} props
 *   `onChange`: the series was renamed, pinned, or given an alarm or prices
 */
export function SeriesCard({ drawn, chart, onChange, onRemove, onShow, showsStruck, onShowStruck }) {
  const { answer } = drawn;
  const { sensor, metric, title } = answer;
  const [hasTable, setHasTable] = useState(false);
  const statistics = statisticsToShow(drawn, chart.per);
  // The charges per day belong to the chart, because meters may share them.
  const cost = answer.costs ? sumOf(answer.costs.priced) : null;
  if (answer.costs && cost !== null) {
    const note = unpricedText(billOf([answer], chart.now));
    statistics.splice(1, 0, {
      name: answer.costs.is_sold ? "Earned" : "Cost of the use",
      value: money(answer.costs.is_sold ? -cost : cost, answer.costs.currency),
      note: note && `+ ${note}`,
    });
  }
  const restCount = statistics.length - STATISTICS_MAX;
  const alarm = async () =>
    (await import("../alarms/alarm-form.js").catch(reloadIfOutdated)).editAlarm({ series: { sensor, metric } });
  const edit = async () => (await import("../home/edit.js").catch(reloadIfOutdated)).editSeries({ sensor, metric });
  const prices = async () => (await import("./price-form.js").catch(reloadIfOutdated)).editPrices(answer);
  const pin = isPinned(answer) ? "Unpin from Home" : "Pin to Home";
  const isFull = !isPinned(answer) && !mayPin(answer);
  const [begin, end] = chart.range;
  /** @param {Extreme} extreme */
  function showExtreme({ time_ms, reach_ms }) {
    // Each further press zooms in.
    const reach = Math.min(reach_ms, (end - begin) / 8);
    onShow([time_ms - reach, time_ms + reach]);
  }
  const asked = new URLSearchParams({ sensor, metric, start: `${Math.floor(begin)}`, end: `${Math.ceil(end)}` });
  if (answer.timeline) asked.set("text", "true");
  function explainRollUps() {
    if (!answer.rolled_ms.length) return;
    const hasReadings = answer.fills_gaps || (answer.kept_from_ms ?? end) < end;
    const part = hasReadings ? "a part of this span, which the file lacks" : "this span";
    toast(`Only roll-ups are left of ${part}. “Download CSV” has their means and extremes.`);
  }
  const alarmButton = html`<${Button} aria-label=${`Alarm on this: ${title}`} onPress=${() => alarm().then(onChange)}>
    Alarm on this
  <//>`;
  const pricesButton = html`<${Button} aria-label=${`Prices of ${title}`} hidden=${!isOwner() || !answer.bars}
    onPress=${() => prices().then(onChange)}>Prices<//>`;
  const removeButton = html`<button type="button" aria-label=${`Remove from the chart: ${title}`} hidden=${chart.drawn.length === 1}
    onClick=${onRemove}>Remove from the chart</button>`;
  // The likely next step stands outside the menu: an alarm for a line or a state, and the first prices for bars.
  const actions = html`${answer.bars ? !answer.costs && pricesButton : alarmButton}
    <${CorrectButton} drawn=${drawn} chart=${chart} />
    <${Menu} label=${`More of ${title}`}>
      ${answer.bars && alarmButton}
      <${Button} aria-label=${`Edit ${title}`} hidden=${!isOwner()} onPress=${() => edit().then(onChange)}>Edit<//>
      ${answer.costs && pricesButton}
      <${Button} aria-label=${`${pin}: ${title}`} onPress=${() => togglePin(answer).then(onChange)}
        disabled=${isFull} title=${isFull ? "Home is full: unpin another series first." : null}>${pin}<//>
      <button type="button" hidden=${!hasBars(drawn)} onClick=${() => setHasTable(!hasTable)}>
        ${hasTable ? "Hide the table" : `Each ${chart.per} as a table`}
      </button>
      <a href=${`api/v1/readings?${asked}&consistency=local`} download aria-label=${`Readings as CSV: ${title}`}
        onClick=${explainRollUps}>Readings as CSV</a>
      ${removeButton}
    <//>`;
  const isStored = answer.exists || answer.timeline;
  if (!isStored && chart.drawn.length === 1) return null;
  // The page's heading names a series that is alone.
  return html`<section class="card series-card" aria-label=${title}>
    <header hidden=${chart.drawn.length === 1}>
      <h2>${drawn.look !== "timeline" && html`<${Dot} colour=${drawn.colour} />`}<span>${breakable(title)}</span></h2>
      ${ownName(answer)}
    </header>
    <dl>${statistics.slice(0, STATISTICS_MAX).map((statistic) => statisticLine(statistic, showExtreme))}</dl>
    <p class="hint">${restCount > 0 && `${restCount} more held for a shorter time.`}</p>
    <div class="series-actions">${isStored ? actions : removeButton}</div>
    <${Corrections} drawn=${drawn} showsStruck=${showsStruck} onShowStruck=${onShowStruck} />
    ${hasTimeline(drawn) && html`<${Changes} drawn=${drawn} />`}
    ${hasTable && hasBars(drawn) && html`<${BarTable} drawn=${drawn} per=${chart.per} />`}
  </section>`;
}

/** @param {import("./chart-statistics.js").Statistic} statistic @param {(extreme: Extreme) => void} show */
const statisticLine = ({ name, value, note, colour, extreme }, show) => html`<div>
  <dt>${colour && html`<${Dot} colour=${colour} />`}<bdi>${name}</bdi></dt>
  <dd>${value}${note && html`<small>${note}</small>`}</dd>
  ${
    extreme &&
    html`<dd><button type="button" class="moment" title=${`Zoom in on the ${name.toLowerCase()}`} onClick=${() => show(extreme)}>
    ${!extreme.is_exact && "about "}${format.when(extreme.time_ms)}
  </button></dd>`
  }
</div>`;

/** Show the newest changes of a state. @param {{ drawn: Drawn<"timeline"> }} props */
function Changes({ drawn }) {
  const [showsAll, setShowsAll] = useState(false);
  const { changes, change_count: count, end_ms: end, is_open: isOpen } = drawn.answer.timeline;
  const states = statesOf(drawn);
  const listed = showsAll ? changes : changes.slice(0, CHANGES_SHOWN);
  const rows = listed.map(
    ({ time_ms, state }, place) => html`<tr key=${time_ms}>
    <td class="muted" title=${format.when(time_ms)}>${moments.format(time_ms)}</td>
    <td><${Dot} colour=${states[state].colour} /><bdi>${states[state].label}</bdi></td>
    <td>${isOpen && place === count - 1 && "≥\u00a0"}${lasting((listed[place - 1]?.time_ms ?? end) - time_ms)}</td>
  </tr>`,
  );
  return html`<div class="changes">
    <table>
      <thead><tr><th scope="col">Since</th><th scope="col">State</th><th scope="col">For</th></tr></thead>
      <tbody>${rows}</tbody>
    </table>
    <button type="button" class="quiet" hidden=${listed.length === changes.length} onClick=${() => setShowsAll(true)}>
      Show ${changes.length - listed.length} more
    </button>
    <p class="hint" hidden=${listed.length < changes.length || count === changes.length}>
      ${format.count(count - changes.length)} earlier changes: zoom in, or download them as CSV.
    </p>
  </div>`;
}

/** @param {{ drawn: Drawn<"bars">, per: string }} props */
function BarTable({ drawn, per }) {
  const begins = drawn.answer.bars.edges_ms.slice(0, -1).filter((begin) => begin <= live.now());
  const rows = begins.map(
    (begin, place) =>
      html`<tr><th scope="row">${barName(per, begin)}</th><td class="num">${barText(drawn, place)}</td></tr>`,
  );
  return html`<table class="bar-table" aria-label=${`Each ${per}`}><tbody>${rows.reverse()}</tbody></table>`;
}
