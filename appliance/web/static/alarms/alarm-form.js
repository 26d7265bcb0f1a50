// The form that sets an alarm. It has every option of `raftberry alarm set`, and keeps what it does not change.

import { call, conditionally, get } from "../call.js";
import { counted } from "../format.js";
import { keyOf } from "../series.js";
import { isOwner } from "../session.js";
import { Dialog, FormDialog, openDialog } from "../ui/dialogs.js";
import { Checkbox, Field, FieldError, Row, useForm } from "../ui/forms.js";
import { useAnswer } from "../ui/hooks.js";
import { Button, breakable, classes, OwnerNotice, toast, unbroken } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";
import { ownName, SeriesPicker } from "../ui/series-picker.js";
import { alarmOf, escalates, firstValues } from "./alarm-values.js";
import * as condition from "./condition.js";
import { Folded, freeName, isPattern, NameField, TimeField } from "./fields.js";
import { isSet } from "./numbers.js";
import { QuietFields } from "./quiet-hours.js";
import { editTarget } from "./target-form.js";

/**
 * @import { ListedSeries, Proto, ProtoInput } from "#api"
 * @import { Values } from "./fields.js"
 */

const TYPING_MS = 200;
const NAME_TAKEN = "An alarm of this name was made meanwhile, so nothing was done. Choose another name.";
const CHANGED_MEANWHILE =
  "This alarm was changed or deleted meanwhile, or its new name was taken, so nothing was done. Cancel to see how it is now.";

/** @param {ProtoInput.Alarm} alarm @param {number} count */
export const watchedText = (alarm, count) =>
  `Watches ${alarm.silent_nano ? counted(count, "sensor") : counted(count, "series", "series")}`;

/**
 * Open the form, and resolve when it is closed.
 * @param {{ alarm?: Proto.Alarm, series?: { sensor: string, metric: string } }} given the alarm to edit, or the series
 *   that a new one watches
 */
export async function editAlarm({ alarm, series } = {}) {
  if (!isOwner()) return openDialog(html`<${Dialog} title="New alarm"><${OwnerNotice} purpose="set alarms" /><//>`);
  const { sensor = "", metric = "" } = alarm ?? series ?? {};
  const isOne = sensor && metric && !isPattern(sensor + metric);
  const asked = isOne ? get("/api/v1/series", { s: keyOf({ sensor, metric }) }).catch(() => null) : null;
  const suggested = isOne && !alarm ? silenceFor({ sensor, metric }) : null;
  const [listed, found, silence] = await Promise.all([call("AlarmService/ListAlarms"), asked, suggested]);
  const first = { ...firstValues(alarm ?? { sensor, metric }, found?.series[0]), ...silence };
  return openDialog(html`<${AlarmForm} alarm=${alarm} first=${first} listed=${listed} found=${found?.series[0]} />`);
}

/** Return the values of the silence to suggest for a series. @param {{ sensor: string, metric: string }} name */
async function silenceFor(name) {
  const found = await get("/api/v1/curves", { s: keyOf(name) }).catch(() => null);
  return condition.likeliestSilence(found?.curves[0].silence_max);
}

/** @param {{ alarm?: Proto.Alarm, first: Values, listed: Proto.ListAlarmsResponse, found?: ListedSeries }} props */
function AlarmForm({ alarm, first, listed, found }) {
  const form = useForm(first);
  const { values, set } = form;
  const { sensor, metric, everywhere } = values;
  // The series that gives the unit and the words. Patterns have none.
  const [series, setSeries] = useState(found);
  const [targets, setTargets] = useState(listed.targets);
  const existing = targets.map(({ name }) => name);
  const offered = [...new Set([...(alarm?.to ?? []), ...(alarm?.then ?? []), ...existing])];
  const taken = listed.alarms.map((other) => other.alarm?.name ?? "").filter((name) => name !== alarm?.name);

  /** @param {ListedSeries} [picked] */
  function choose(picked) {
    setSeries(picked);
    if (picked) set({ sensor: picked.sensor, metric: picked.metric });
    if (picked && !alarm && values.condition !== "silent_nano") silenceFor(picked).then(set);
    set({
      everywhere: false,
      ...(picked && !alarm ? condition.likeliest(picked) : condition.reworded(values, picked)),
    });
  }

  async function addTarget() {
    await editTarget();
    setTargets((await call("AlarmService/ListAlarms")).targets);
  }

  async function save() {
    const name = values.name === alarm?.name ? values.name : values.name.trim();
    const wanted = alarmOf({ ...values, name }, offered);
    if (!sensor && !metric) throw new Error("Choose the series that the alarm watches.");
    if (!sensor || !metric) throw new FieldError(sensor ? "metric" : "sensor", "Fill this in. * means all.");
    if (!values.all_targets && !wanted.to.length) throw new Error("Choose a target under More options.");
    if (escalates(values) && !wanted.then.length) throw new FieldError("after", "Choose who is notified then.");
    const twice = wanted.then.find((target) => wanted.to.includes(target));
    if (twice) throw new FieldError("after", `${twice} is notified at once already.`);
    if (alarm && JSON.stringify(wanted) === JSON.stringify(alarmOf(first, offered))) return;
    await conditionally(
      call("AlarmService/SetAlarm", { alarm: wanted, ...(alarm ? { replaces: alarm } : { if_new: true }) }),
      new Error(alarm ? CHANGED_MEANWHILE : NAME_TAKEN),
    );
    if (values.also_silent && condition.offersSilence(values, alarm)) {
      const silent = { ...values, condition: "silent_nano", name: freeName(title, [...taken, name], "silent") };
      await call("AlarmService/SetAlarm", { alarm: alarmOf(silent, offered), if_new: true });
    }
    toast(`Saved “${name}”.`);
  }

  const hasOptions =
    !first.all_targets ||
    isSet(first.repeat) ||
    isSet(first.after) ||
    Boolean(first.until) ||
    first.is_quiet ||
    first.no_silence_notice;
  const hasSeries = Boolean(sensor && metric);
  const title = (everywhere ? series?.name : series?.title) ?? `${sensor} ${metric}`;
  const { fields, isWhole } = condition.bareCondition(values);
  const sameName = `This takes every value named “${metric}”, even where it is a setting, such as a thermostat's target. Check the list above.`;
  const spread = html`<${Checkbox} name="everywhere" label="Watch this value on all devices"
    hint=${everywhere && sameName}
    onChange=${(/** @type {boolean} */ isOn) => set({ sensor: isOn ? "*" : series?.sensor })} />`;
  /** Return a box for each target. A change clears the error about them. @param {"to" | "then"} step */
  const targetBoxes = (step) =>
    offered.map(
      (name) => html`<${Checkbox} key=${name} name="${step}_${name}" onChange=${() => set({ after: values.after })}
        label=${`${step === "then" ? "Then " : ""}${name}${existing.includes(name) ? "" : " (does not exist)"}`} />`,
    );
  return html`<${FormDialog} title=${alarm ? "Edit alarm" : "New alarm"} form=${form} onSubmit=${save}>
    <div class="notice nobody" hidden=${existing.length > 0}>
      <span>Nobody would be notified: there is no target yet, such as your phone.</span>
      <${Button} onPress=${addTarget}>Add a target<//>
    </div>
    <${SeriesPicker} label="Series"
      placeholder=${hasSeries ? "Search for another one" : "Search, such as freezer"} onPick=${choose} />
    <div class="watched">
      ${hasSeries && html`<${Preview} alarm=${{ sensor, metric, ...fields }} isWhole=${isWhole} />`}
      ${series && spread}
      <${Folded} title="Several series, by patterns" open=${Boolean(alarm && !found)}>
        <${Row}>
          <${Field} name="sensor" label="Sensor" hint="* stands for any text, as in zigbee2mqtt/*"
            onChange=${() => choose()} />
          <${Field} name="metric" label="Metric" hint="* is all values of the sensor" onChange=${() => choose()} />
        <//>
      <//>
    </div>
    <${condition.ConditionFields} values=${values} series=${series} alarm=${alarm} />
    <${NameField} taken=${taken} suggested=${hasSeries && freeName(title, taken, condition.nameEnding(values, series))}
      hint=${alarm && "Another series or condition ends the alarm, if it fires, and restarts it. It stays muted if it is."} />
    <${Folded} title="More options" open=${hasOptions}>
      <${TimeField} name="repeat" label="Remind me while it fires" least_s=${60} none="Never" prefix="Every "
        usual_s=${[900, 3600, 6 * 3600, 86400]} />
      <${QuietFields} values=${values} />
      <${condition.UntilField} values=${values} />
      <div hidden=${values.condition === "silent_nano"}>
        <${Checkbox} name="no_silence_notice" label="No notice when its sensor falls silent"
          hint="For a machine that is often switched off." />
      </div>
      <div hidden=${!offered.length}>
        <${Checkbox} name="all_targets" label="Notify all targets"
          hint=${values.all_targets && escalates(values) && "Those that you choose below are not notified at once."} />
        <div class="target-boxes" hidden=${values.all_targets}>${targetBoxes("to")}</div>
      </div>
      <div hidden=${offered.length < 2 && !isSet(first.after)}>
        <${TimeField} name="after" label="Notify others if nobody mutes it" least_s=${60} none="Never" prefix="After "
          usual_s=${[300, 900, 1800, 3600]} />
        <div class="target-boxes" hidden=${!escalates(values)}>${targetBoxes("then")}</div>
      </div>
    <//>
  <//>`;
}

/**
 * Show the series that an alarm would watch. The node finds them while the owner types.
 * @param {{ alarm: ProtoInput.Alarm, isWhole: boolean }} props
 *   `isWhole`: the limit is the owner's, not one that stands in for it
 */
function Preview({ alarm, isWhole }) {
  const ask = async () => ({ ...(await call("AlarmService/PreviewAlarm", { alarm })), asked: alarm, isWhole });
  const { answer, error } = useAnswer(ask, [alarm, isWhole], { after_ms: TYPING_MS });
  const found = error ? undefined : answer;
  const { watched = [], watched_count: count = 0 } = found ?? {};
  const title =
    found && count ? watchedText(found.asked, count) : "No series matches yet. The alarm would wait for one.";
  /** @param {Proto.WatchedSeries} series */
  const line = ({ sensor, metric, display_name, display_value, bad }) => html`<li>
    <span>${breakable(display_name)}${ownName({ sensor, metric })}</span>
    <span><bdi>${unbroken(display_value)}</bdi>${bad && found?.isWhole && html`<span class="pill bad">would fire</span>`}</span>
  </li>`;
  return html`<div class="preview" hidden=${!answer && !error}>
    <p role="status" class=${classes(error && "error")}>${error?.message ?? (found && title)}</p>
    <ul tabindex="0" aria-label="Series watched">
      ${watched.map(line)}
      ${count > watched.length && html`<li class="muted">and ${count - watched.length} more</li>`}
    </ul>
    <p class=${classes("hint", found?.remark_warns && "warning")}>${found?.isWhole && found.remark}</p>
  </div>`;
}
