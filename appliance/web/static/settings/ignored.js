// The MQTT topics that are not stored: their list in Settings, and the form that Home opens too.

import { call } from "../call.js";
import * as format from "../format.js";
import { FormDialog, openDialog } from "../ui/dialogs.js";
import { Checkbox, Field, linesOf, useForm } from "../ui/forms.js";
import { useAnswer } from "../ui/hooks.js";
import { breakable, toast, Warning } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";
import { Warnings, warningsOf } from "../ui/warnings.js";
import { ChangeButton, DeleteButton, Item, Items, section } from "./section.js";

/**
 * @import { Proto } from "#api"
 * @typedef {{ filter: string, exceptions: string[] }} Rule
 */

const PREVIEW_AFTER_MS = 400;
const NAMED_MAX = 3;

/**
 * Open the form with a rule for this sensor and those like it. Resolve to whether it was saved.
 * @param {string} sensor
 */
export async function ignoreLike(sensor) {
  const proposal = await call("MqttIgnoreService/GetIgnoreProposal", { sensor }).catch((error) => {
    toast(error.message, "bad");
    return null;
  });
  return proposal ? askForRule("Ignore devices like this", proposal.rule) : false;
}

/** @param {string} title @param {Rule} [rule] */
const askForRule = async (title, rule = { filter: "", exceptions: [] }) =>
  Boolean(await openDialog(html`<${IgnoreForm} title=${title} first=${rule} />`));

/** @param {{ title: string, first: Rule }} props */
function IgnoreForm({ title, first }) {
  const keepAll = { deletes: false, deletesOlder: false };
  const form = useForm({ filter: first.filter, exceptions: first.exceptions.join("\n"), ...keepAll });
  const { filter, exceptions, deletesOlder } = form.values;
  const deletes = form.values.deletes || deletesOlder;
  const rule = { filter: filter.trim(), exceptions: linesOf(exceptions) };
  const preview = async () => (rule.filter ? call("MqttIgnoreService/PreviewIgnoreRule", { rule }) : null);
  const { answer, error, isCurrent } = useAnswer(preview, [rule], { after_ms: PREVIEW_AFTER_MS });
  const found = isCurrent && !error ? answer : null;
  const warnOf = { delete_ignored_series: rule, include_older: deletesOlder };
  const warned = useAnswer(async () => (deletes ? warningsOf(warnOf) : []), [deletes && warnOf]);
  const [deletedCount, setDeletedCount] = useState(0);
  async function save() {
    await call("MqttIgnoreService/AddIgnoreRule", { rule });
    let count = 0;
    for (let hasMore = Boolean(deletes); hasMore;) {
      const request = { filter: rule.filter, include_older: deletesOlder };
      const deleted = await call("MqttIgnoreService/DeleteIgnoredSeries", request);
      count += deleted.series_count;
      hasMore = deleted.has_more;
      setDeletedCount(count);
    }
    toast(count ? `Ignored, and ${format.count(count)} series deleted.` : "Ignored from now on.");
  }
  // The owner agrees to delete what is shown, so another rule asks again.
  const askAgain = () => form.set(keepAll);
  const outcome = isCurrent ? found && matches(found) : "Looking for series …";
  const offer =
    found?.series_count === 1
      ? "Delete this series and its readings"
      : `Delete these ${format.count(found?.series_count)} series and their readings`;
  const allCount = format.count((found?.series_count ?? 0) + (found?.older_count ?? 0));
  const olderHint = `The source of ${format.count(found?.older_count)} older series is not known. They may be imported.`;
  return html`<${FormDialog} title=${title} form=${form} onSubmit=${save}
      submit=${deletes ? "Ignore and delete" : "Ignore"} look=${deletes ? "danger" : "primary"}>
    <${Field} name="filter" label="Topics" required onChange=${askAgain}
      hint="Their MQTT messages are still delivered, but not stored. + stands for one level, # for all further ones." />
    <${Field} name="exceptions" label="Except" multiline onChange=${askAgain}
      hint="One filter in a line, for devices of your own." />
    <div class="form" role="status">
      ${deletedCount > 0 ? `${format.count(deletedCount)} series deleted …` : (outcome ?? error?.message)}
    </div>
    ${Boolean(found?.series_count) && html`<${Checkbox} name="deletes" label=${offer} />`}
    ${
      Boolean(found?.older_count) &&
      html`<${Checkbox} name="deletesOlder" label=${`Delete all ${allCount} series, older ones too`} hint=${olderHint} />`
    }
    <${Warnings} warnings=${warned.answer} />
  <//>`;
}

/** @param {Proto.PreviewIgnoreRuleResponse} found */
function matches({ sensor_count, sensors, regular_count, regular_sensors, doubtful_count }) {
  if (!sensor_count && !doubtful_count) return "No stored series matches.";
  const names = (/** @type {string[]} */ all) =>
    all.slice(0, NAMED_MAX).map((name) => html`<p class="hint">${breakable(name)}</p>`);
  const regulars = html`<${Warning}>
    <p>${format.count(regular_count)} of the sensors may be your own. Add those that you need under Except.</p>
    ${names(regular_sensors)}
  <//>`;
  const lead = `It matches ${format.counted(sensor_count, "sensor")}${sensor_count > NAMED_MAX ? ", such as" : ""}:`;
  const doubtful = `${format.count(doubtful_count)} series may come from other topics, an import or a program, and stay.`;
  return html`${sensor_count > 0 && html`<div><p>${lead}</p>${names(sensors)}</div>`}
    ${doubtful_count > 0 && html`<p>${doubtful}</p>`} ${regular_count > 0 && regulars}`;
}

/** @param {string} filter */
const findRule = async (filter) =>
  (await call("MqttIgnoreService/ListIgnoreRules")).rules.find((rule) => rule.filter === filter);

/** @param {Rule} rule */
const ruleRow = (rule) =>
  html`<${Item} key=${rule.filter} name=${rule.filter}
      about=${rule.exceptions.length ? `Except ${rule.exceptions.join(", ")}` : "Delivered, but not stored."}>
    <${DeleteButton} verb="Remove" what=${rule.filter} text="Its messages are stored again."
      premise=${{ what: "This rule", shown: rule, present: () => findRule(rule.filter) }}
      onConfirm=${() => call("MqttIgnoreService/DeleteIgnoreRule", { filter: rule.filter })} />
  <//>`;

export const IgnoredSection = section(
  "Ignored topics",
  () => call("MqttIgnoreService/ListIgnoreRules"),
  ({ rules }) =>
    html`<${Items} rows=${rules.map(ruleRow)} empty="None. Ignore passing phones and cars, or forecasts." />
      <div class="actions"><${ChangeButton} onPress=${() => askForRule("Ignore topics")}>Ignore topics<//></div>`,
);
