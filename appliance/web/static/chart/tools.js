// The controls below a plot: compare it, stack its meters, keep it as a view, and download it.

import { isOwner } from "../session.js";
import { Button, toast } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { stacksOf } from "./bars.js";
import { load } from "./load.js";
import { viewLink } from "./saved.js";
import { downloadSpreadsheet } from "./spreadsheet.js";

const AVERAGED = "The file has means and extremes. Zoom in for single readings.";

/**
 * @param {import("./span-bar.js").ViewProps & { chart: import("./load.js").Chart, name?: string,
 *   onSave: () => unknown }} props `name`: that of the saved view
 */
export function Tools({ chart, view, change, name, onSave }) {
  /** @param {{ currentTarget: HTMLSelectElement }} event */
  const compare = ({ currentTarget }) => change(() => Object.assign(view, { compare: currentTarget.value }));
  const stack = () => change(() => Object.assign(view, { isStacked: !chart.isStacked }));
  const mayCompare = view.compare || chart.drawn.some(({ look }) => look !== "timeline");
  const mayStack = stacksOf(chart.drawn, true).some((each) => each.length > 1);
  async function download() {
    const names = chart.drawn.map(({ answer }) => answer);
    const full = await load(names, view, { isForFile: true });
    downloadSpreadsheet(full, name);
    if (full.drawn.some(({ look, answer }) => look === "line" && answer.step_ms && !answer.rolled_ms.length))
      toast(AVERAGED);
  }
  return html`<div class="series-actions chart-tools">
    <select aria-label="Compare with" hidden=${!mayCompare} value=${view.compare} onChange=${compare}>
      <option value="">${view.compare ? "No comparison" : "Compare with …"}</option>
      <option value="previous">The period before</option>
      <option value="year">A year ago</option>
    </select>
    ${mayStack && html`<button type="button" onClick=${stack}>${chart.isStacked ? "Side by side" : "Add up"}</button>`}
    ${isOwner() && html`<${Button} onPress=${onSave}>Save view<//>`}
    <${Button} onPress=${download}>Download CSV<//>
    ${name && html`<a href=${viewLink(name, "wall")}>Fill the screen</a>`}
  </div>`;
}
