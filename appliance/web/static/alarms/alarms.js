// The page Alarms: all alarms, firing or quiet, the targets that are notified of them, and their history.

import { get } from "../call.js";
import { compareNames } from "../format.js";
import { replaceAddress } from "../places.js";
import { isOwner } from "../session.js";
import { useAnswer } from "../ui/hooks.js";
import { Button, ErrorLine, OwnerNotice, toast } from "../ui/parts.js";
import { html, useLayoutEffect } from "../ui/preact.js";
import { AlarmCard, stateOf } from "./alarm-card.js";
import { editAlarm } from "./alarm-form.js";
import { History } from "./history.js";
import { TargetCard } from "./target-card.js";
import { editTarget } from "./target-form.js";

const REFRESH_MS = 3000;

async function ask() {
  const begun_ms = performance.now();
  const found = await get("/api/v1/alarms");
  found.alarms.sort((a, b) => stateOf(a).rank - stateOf(b).rank || compareNames(a.alarm.name, b.alarm.name));
  // Never more than a tenth of the node's time.
  return { ...found, pause_ms: Math.max(REFRESH_MS, 9 * (performance.now() - begun_ms)) };
}

/** @param {{ parameters: URLSearchParams }} props `new=SENSOR%0AMETRIC` opens the form, once */
export default function AlarmsPage({ parameters }) {
  const { answer, error, reload } = useAnswer(ask, [], { every_ms: (last) => last?.pause_ms ?? REFRESH_MS });
  useLayoutEffect(() => {
    const [sensor, metric] = parameters.get("new")?.split("\n") ?? [];
    if (sensor === undefined) return;
    replaceAddress("#/alarms");
    editAlarm({ series: { sensor, metric } }).then(reload, (failure) => toast(failure.message, "bad"));
  }, []);
  const shared = { all: answer, onChange: reload };
  return html`<div class="alarms-page">
    <section aria-label="All alarms">
      <div class="section-head">
        <h1>Alarms</h1>
        ${isOwner() && html`<${Button} class="primary" onPress=${() => editAlarm().then(reload)}>Add alarm<//>`}
      </div>
      ${!isOwner() && html`<${OwnerNotice} purpose="set alarms and targets" />`}
      <${ErrorLine} error=${error && `The alarms could not be had: ${error.message}`} />
      <p class="card muted" hidden=${answer?.alarms.length !== 0}>
        No alarm yet. An alarm notifies you when the freezer gets warm, a battery runs low or a sensor falls silent.
      </p>
      <ul class="alarm-list">
        ${answer?.alarms.map((shown) => html`<${AlarmCard} key=${shown.alarm.name} shown=${shown} ...${shared} />`)}
      </ul>
    </section>
    <section aria-label="Who is notified">
      <div class="section-head">
        <h2>Who is notified</h2>
        ${isOwner() && html`<${Button} onPress=${() => editTarget().then(reload)}>Add target<//>`}
      </div>
      <p class="card muted" hidden=${answer?.targets.length !== 0}>
        Nobody is notified of alarms yet. A target is where notifications go: your phone, a mailbox or a chat.
      </p>
      <ul class="alarm-list">
        ${answer?.targets.map((target) => html`<${TargetCard} key=${target.name} target=${target} ...${shared} />`)}
      </ul>
    </section>
    <section aria-label="History">
      <div class="section-head"><h2>History</h2></div>
      ${answer && html`<${History} episodes=${answer.episodes} />`}
    </section>
  </div>`;
}
