// @ts-nocheck
// The form that sets an alarm. It has every option of `raftberry alarm set`, and keeps what it does not change.

import { call } from "../call.js";
import { Picker } from "../chart/picker.js";
import { Condition } from "./condition.js";
import { h } from "../dom.js";
import { checkName, exactField, folded, freeName, timeField } from "./fields.js";
import { button, checkbox, dialog, FieldError, formDialog, ownerNotice, row, toast } from "../forms.js";
import { getJson } from "../call.js";
import { isSet } from "./numbers.js";
import { Preview } from "./preview.js";
import { isPattern } from "./sentences.js";
import { keyOf } from "../series.js";
import { isOwner } from "../session.js";
import { editTarget } from "./target-form.js";

// Opens the form, and resolves to whether an alarm was saved.
// alarm: the one to edit. series: { sensor, metric } that a new one watches.
export async function editAlarm({ alarm, series } = {}) {
  if (!isOwner()) {
    await dialog("New alarm", ownerNotice("set alarms")).closed;
    return false;
  }
  const [listed, found] = await Promise.all([call("AlarmService/ListAlarms"), findSeries(alarm ?? series)]);
  const form = new AlarmForm(alarm ?? { to: [], ...series }, listed, found);
  return formDialog(alarm ? "Edit alarm" : "New alarm", form.parts, { onSubmit: () => form.save() });
}

// Returns the row of /api/v1/series, or null unless the names are those of one series.
async function findSeries({ sensor, metric } = {}) {
  if (!sensor || !metric || isPattern(sensor + metric)) return null;
  const asked = new URLSearchParams({ s: keyOf({ sensor, metric }) });
  return (await getJson(`/api/v1/series?${asked}`).catch(() => null))?.series[0] ?? null;
}

class AlarmForm {
  constructor(given, listed, series) {
    const onChange = () => this.show();
    this.given = given;
    this.isNew = given.name === undefined;
    this.isNamed = !this.isNew;
    this.taken = listed.alarms.map(({ alarm }) => alarm.name).filter((name) => name !== given.name);
    this.picker = new Picker("Series", { placeholder: "Search, such as freezer", onPick: (row) => this.pick(row) });
    const glob = (label, value, hint) => exactField(label, { value, hint, onChange: () => this.onGlob() });
    this.sensor = glob("Sensor", given.sensor, "* stands for any text, as in zigbee2mqtt/*");
    this.metric = glob("Metric", given.metric, "* is all values of the sensor");
    this.everywhere = checkbox("Watch this value on all devices", { onChange: (isOn) => this.spread(isOn) });
    this.globs = folded("Several series, by patterns", [row(this.sensor, this.metric)], !this.isNew && !series);
    this.preview = new Preview();
    this.condition = new Condition(given, onChange);
    this.repeat = timeField("Remind me while it rings", {
      value: given.repeat_nano,
      usual_s: [900, 3600, 6 * 3600, 86400],
      least_s: 60,
      none: "Never",
      say: (time) => `Every ${time}`,
    });
    this.name = exactField("Name", {
      value: given.name,
      required: true,
      hint: this.isNew ? "" : "Saving a change starts the alarm anew. If it rings, that ends without a message.",
      check: (name) => checkName(name, this.taken),
      onChange: (name) => (this.isNamed = Boolean(name)),
    });
    this.targets = new TargetChoice(given.to, listed.targets);
    const hasRare = given.to.length > 0 || isSet(given.repeat_nano) || Boolean(this.condition.until.value);
    this.parts = [
      this.targets.notice,
      this.picker,
      h("div", { class: "watched" }, this.preview.element, this.everywhere.element, this.globs),
      this.condition.parts,
      this.name,
      folded("More options", [this.repeat, this.condition.until, this.targets], hasRare),
    ];
    this.suit(series, this.isNew);
    this.unchanged = this.isNew ? "" : JSON.stringify(this.alarm);
  }

  pick(series) {
    this.sensor.value = series.sensor;
    this.metric.value = series.metric;
    this.sensor.setError("");
    this.metric.setError("");
    this.suit(series, this.isNew);
  }

  suit(series, isPicked) {
    this.series = series;
    this.everywhere.value = false;
    this.condition.suit(series, isPicked && Boolean(series));
    this.show();
  }

  spread(isOn) {
    this.sensor.value = isOn ? "*" : this.series.sensor;
    this.show();
  }

  // The unit and the words of the series that was picked no longer apply.
  onGlob() {
    this.suit(null, false);
  }

  show() {
    this.condition.show();
    this.everywhere.element.hidden = !this.series;
    const sameName = `This takes every value named “${this.series?.metric}”, even where it is a setting, such as a thermostat's target. Check the list above.`;
    this.everywhere.setHint(this.everywhere.value ? sameName : "");
    const names = { sensor: this.sensor.text, metric: this.metric.text };
    const isNamed = Boolean(names.sensor && names.metric);
    const [condition, isWhole] = this.condition.forPreview;
    this.preview.show(isNamed ? { ...names, ...condition } : null, isWhole);
    this.picker.input.placeholder = isNamed ? "Search for another one" : "Search, such as freezer";
    if (this.isNamed || !isNamed) return;
    const title = this.everywhere.value ? this.series.name : (this.series?.title ?? `${names.sensor} ${names.metric}`);
    this.name.value = freeName(title, this.taken, this.condition.words);
  }

  get alarm() {
    return {
      name: this.name.text === this.given.name ? this.given.name : this.name.text.trim(),
      sensor: this.sensor.text,
      metric: this.metric.text,
      ...this.condition.fields,
      to: this.targets.names,
      repeat_nano: this.repeat.nano,
    };
  }

  async save() {
    const { alarm } = this;
    if (!alarm.sensor && !alarm.metric) throw new Error("Choose the series that the alarm watches.");
    for (const glob of [this.sensor, this.metric].filter((each) => !each.value)) {
      this.globs.open = true;
      throw new FieldError(glob, "Fill this in. * means all.");
    }
    if (!alarm.to) throw new Error("Choose a target under More options.");
    // Setting it again would end its ringing and its muting.
    if (JSON.stringify(alarm) === this.unchanged) return;
    try {
      await call("AlarmService/SetAlarm", { alarm });
    } catch (failure) {
      throw /(^|\.)name$/.test(failure.field ?? "") ? new FieldError(this.name, failure.message) : failure;
    }
    if (!this.isNew && alarm.name !== this.given.name)
      await call("AlarmService/DeleteAlarm", { name: this.given.name });
    // After the dialog has closed, which would take the toast with it.
    setTimeout(() => toast(`Saved “${alarm.name}”.`));
  }
}

// Who is told, and the warning that nobody would be.
class TargetChoice {
  constructor(chosen, targets) {
    this.chosen = chosen;
    this.all = checkbox("Tell all targets", { value: !chosen.length, onChange: () => this.show() });
    this.list = h("div", { class: "target-boxes" });
    this.element = h("div", {}, this.all.element, this.list);
    const add = button("Add a target", async () => {
      await editTarget();
      this.offer((await call("AlarmService/ListAlarms")).targets);
    });
    const warning = h("span", {}, "Nobody would be told: there is no target yet, such as your phone.");
    this.notice = h("div", { class: "notice nobody" }, warning, add);
    this.offer(targets);
  }

  offer(targets) {
    const existing = targets.map(({ name }) => name);
    const boxOf = (name) =>
      checkbox(existing.includes(name) ? name : `${name} (does not exist)`, { value: this.chosen.includes(name) });
    this.boxes = new Map([...new Set([...this.chosen, ...existing])].map((name) => [name, boxOf(name)]));
    this.list.replaceChildren(...[...this.boxes.values()].map((box) => box.element));
    this.notice.hidden = existing.length > 0;
    this.element.hidden = !this.boxes.size;
    this.show();
  }

  show() {
    this.list.hidden = this.all.value;
  }

  // An empty list means all targets. null: the owner chose none.
  get names() {
    if (this.all.value) return [];
    const names = [...this.boxes.keys()].filter((name) => this.boxes.get(name).value);
    return names.length ? names : null;
  }
}
