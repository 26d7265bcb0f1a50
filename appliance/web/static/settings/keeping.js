// How long readings are kept: the policies.

import { call, get, millisecondsOf } from "../call.js";
import { count, counted, duration } from "../format.js";
import { checkPremise, confirm, FormDialog, openDialog } from "../ui/dialogs.js";
import { Checkbox, Field, FieldError, Select } from "../ui/forms.js";
import { Warning } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { RollUpFields, rollUpsOf, rollUpValues, windowText } from "./roll-ups.js";
import { ChangeButton, Item, Items, section } from "./section.js";
import { Space } from "./space.js";

/**
 * @import { Proto } from "#api"
 * @import { Premise } from "../ui/dialogs.js"
 * @typedef {Proto.GetPolicyForecastResponse} Forecast
 */

const SECOND_NANO = 1_000_000_000n;
const HOUR_NANO = 3600n * SECOND_NANO;
const DAY_NANO = 24n * HOUR_NANO;
// As DROP_STEPS of state/retention/policies.py.
const DROP_STEPS = 64;
const CHOICES = [0, 7, 30, 90, 365, 730, 1825, 3650, 36500].map((days) => String(BigInt(days) * DAY_NANO));
const NO_RULE = { sensor: "*", metric: "*", keep_nano: "0", roll_ups: [], time_zone: "", stddev: false };

const isAll = (/** @type {Proto.Policy} */ { sensor, metric }) => sensor === "*" && metric === "*";
const isLimited = (/** @type {Proto.Policy} */ policy) =>
  [policy, ...policy.roll_ups].some((rule) => BigInt(rule.keep_nano));
const nameOf = (/** @type {Proto.Policy} */ policy) =>
  isAll(policy) ? "All readings" : `${policy.sensor}/${policy.metric}`;

/** @param {string} nano */
function span(nano) {
  const days = Number(BigInt(nano) / DAY_NANO);
  if (BigInt(nano) % DAY_NANO) return duration(Number(BigInt(nano) / SECOND_NANO));
  return days % 365 ? counted(days, "day") : counted(days / 365, "year");
}

const kept = (/** @type {string} */ nano) => (BigInt(nano) ? `for ${span(nano)}` : "for ever");

/** Return the choices of how long to keep, with a stored one. @param {string} stored */
const choicesWith = (stored) =>
  [...new Set([...CHOICES, stored])]
    .sort((one, other) => Number(one) - Number(other))
    .map((nano) => [nano, kept(nano)]);

const averagesOf = (/** @type {Proto.RollUp} */ rollUp) => `averages of ${windowText(rollUp)}`;

/** @param {Proto.Policy} policy */
function describe({ keep_nano, roll_ups, stddev }) {
  const windows = roll_ups.map((rollUp) => `${averagesOf(rollUp)} ${kept(rollUp.keep_nano)}`);
  if (stddev) windows.push("with RMS and standard deviation");
  return [`Kept ${kept(keep_nano)}`, ...windows].join("; ");
}

/** @param {Proto.Policy} policy */
function whenDeleted({ keep_nano, roll_ups }) {
  const longest = Math.max(0, ...roll_ups.map((rollUp) => Number(rollUp.keep_nano)));
  const hours = Math.ceil((Number(keep_nano) || longest) / DROP_STEPS / Number(HOUR_NANO));
  const step = hours > 48 ? counted(Math.ceil(hours / 24), "day") : counted(hours, "hour");
  const first = roll_ups.length ? " It stores their averages first." : "";
  return `The cluster looks for old readings every ten minutes.${first} It deletes them in batches, so some stay up to ${step} longer.`;
}

/** Return the stored sensors of the devices and series that have this display name. @param {string} name */
async function sensorsNamed(name) {
  const { series } = await get("/api/v1/series", { q: name, rollups: 0 });
  const named = series.filter((row) =>
    [row.device_name, row.name].some((displayName) => displayName.toLowerCase() === name.toLowerCase()),
  );
  return [...new Set(named.map((row) => row.sensor))];
}

/** @param {Forecast} forecast */
const losesReadings = ({ warnings }) => warnings.some(({ code }) => code === "readings_lost");

/** Return whether a rule would match no series at all. @param {Forecast} forecast */
const matchesNothing = ({ series_count, overruling }) => !Number(series_count) && !overruling.length;

const listPolicies = async () => (await call("PolicyService/ListPolicies")).policies;

/** Return the stored policy with the globs of this one. @param {Proto.Policy[]} policies @param {Proto.Policy} policy */
const ownIn = (policies, { sensor, metric }) =>
  policies.find((other) => other.sensor === sensor && other.metric === metric);

/**
 * Ask what setting or deleting a policy would do. The premise is that policy, and those that share its series.
 * @param {Proto.Policy[]} policies as they are shown @param {Proto.Policy} policy
 * @returns {Promise<{ forecast: Forecast, premise: Premise }>}
 */
async function foresee(policies, policy, deletes = false) {
  const { sensor, metric } = policy;
  const ask = () => call("PolicyService/GetPolicyForecast", { policy: deletes ? { sensor, metric } : policy, deletes });
  /** @param {Proto.Policy[]} all @param {Forecast} forecast */
  function involved(all, { successors, overruling, displaced }) {
    const others = [...successors, ...[...overruling, ...displaced].map((other) => other.policy)];
    return [ownIn(all, policy), others.map((other) => JSON.stringify(other)).sort()];
  }
  const asked = JSON.stringify(await listPolicies());
  const forecast = await ask();
  async function present() {
    const all = await listPolicies();
    // A forecast counts readings, which can take long.
    return involved(all, JSON.stringify(all) === asked ? forecast : await ask());
  }
  return { forecast, premise: { what: "A rule for these series", shown: involved(policies, forecast), present } };
}

/**
 * Say what a policy would delete, and resolve to whether it was then set.
 * @param {Proto.Policy} policy @param {Forecast} forecast @param {Premise} premise
 */
function save(policy, forecast, premise) {
  const set = () => call("PolicyService/SetPolicy", { policy });
  const { warnings } = forecast;
  const isIdle = matchesNothing(forecast) && !isAll(policy);
  const mayDelete = isLimited(policy) && (isAll(policy) || Number(forecast.series_count) > 0);
  if (!isLimited(policy) && !warnings.length && !isIdle) return checkPremise(premise).then(set);
  const losing = losesReadings(forecast);
  const text = [
    `${describe(policy)}: that applies to ${count(Number(forecast.series_count))} series.`,
    !losing &&
      (isIdle
        ? "Rules take stored names, as the page Sensors lists them, and no display names. This one would wait for new series."
        : mayDelete && "No reading is that old yet."),
    mayDelete && whenDeleted(policy),
  ];
  return confirm(losing ? "Delete old readings?" : "Set this rule?", text.filter(Boolean).join(" "), {
    action: losing ? "Delete old readings" : isIdle ? "Set it anyway" : "Set the rule",
    look: losing ? "danger" : "primary",
    onConfirm: set,
    premise,
    warnings,
  });
}

/** Change a policy, or add one. Resolve to whether that was done. @param {Proto.Policy[]} policies @param {Proto.Policy} [policy] */
async function edit(policies, policy) {
  const first = policy ?? { ...NO_RULE, sensor: "", keep_nano: String(365n * DAY_NANO) };
  const values = {
    sensor: first.sensor,
    metric: first.metric,
    keep: first.keep_nano,
    ...rollUpValues(first),
    stddev: first.stddev || !first.roll_ups.length,
  };
  /** Refuse a wrong policy while the form is open, and return the step that follows. @param {typeof values} typed */
  async function check(typed) {
    const { sensor, metric, keep, stddev } = typed;
    const rollUps = rollUpsOf(typed, first);
    const asked = { ...first, ...rollUps, keep_nano: keep, stddev: stddev && rollUps.roll_ups.length > 0 };
    if (!policy) Object.assign(asked, { sensor: sensor.trim(), metric: metric.trim() });
    const shown = ownIn(policies, asked);
    if (!policy && shown) throw new FieldError("metric", "These series have a rule: change that one.");
    const present = async () => ownIn(await listPolicies(), asked);
    await checkPremise({ what: shown ? "This rule" : "This rule was made, or it", shown, present });
    if (!BigInt(keep) && !asked.roll_ups.length) {
      if (!isAll(asked)) throw new FieldError("keep", "Without averages, a rule needs an end. Choose 100 years.");
      // Without any rule, all readings are kept for ever.
      return () => !policies.some(isAll) || remove(policies, asked);
    }
    const { forecast, premise } = await foresee(policies, asked);
    const stored = policy || !matchesNothing(forecast) ? [] : await sensorsNamed(asked.sensor);
    if (stored.length && !stored.includes(asked.sensor))
      throw new FieldError("sensor", `This is a display name. Type the stored one: ${stored.slice(0, 3).join(" or ")}`);
    return () => save(asked, forecast, premise);
  }
  const series = html`<${Field} name="sensor" label="Sensors" required placeholder="zigbee2mqtt/*"
      hint="The stored name, not the display name. * stands for any text." />
    <${Field} name="metric" label="Metrics" required />`;
  const title = policy ? nameOf(policy) : "A rule for some series";
  const next = await openDialog(html`<${FormDialog} title=${title} submit="Continue" values=${values} onSubmit=${check}>
    ${!policy && series}
    <${Select} name="keep" label="Keep readings" choices=${choicesWith(values.keep)} />
    <${RollUpFields} policy=${first} choicesWith=${choicesWith} />
    <${Checkbox} name="stddev" label="Keep RMS and standard deviation with the averages"
      hint="Vibration, sound and alternating current need them." />
  <//>`);
  return next?.();
}

/**
 * Say what follows without a policy, and resolve to whether it was then removed.
 * @param {Proto.Policy[]} policies @param {Proto.Policy} policy
 */
async function remove(policies, policy) {
  const { sensor, metric } = policy;
  const { forecast, premise } = await foresee(policies, policy, true);
  const onConfirm = () => call("PolicyService/DeletePolicy", { sensor, metric });
  const rules = forecast.successors
    .map((successor) => `${nameOf(successor)}: ${describe(successor).toLowerCase()}`)
    .join(". ");
  // The owner has chosen "for ever" in a form, and gets just that.
  if (!rules && isAll(policy) && !forecast.warnings.length) return checkPremise(premise).then(onConfirm);
  const losing = losesReadings(forecast);
  const text = rules
    ? `${count(Number(forecast.series_count))} series will then follow the next rule that matches. ${rules}.`
    : "Its readings are then kept for ever.";
  return confirm(`Remove the rule for ${nameOf(policy)}?`, text, {
    action: losing ? "Remove it and delete old readings" : "Remove the rule",
    onConfirm,
    premise,
    warnings: forecast.warnings,
  });
}

/** Show the cluster's time and what is too old by it, and resolve to whether it was then confirmed. */
async function confirmTime() {
  const premise = { what: "A rule", shown: await listPolicies(), present: listPolicies };
  const forecast = await call("PolicyService/GetPolicyForecast", { confirms_time: true });
  const { time_unix_nano, is_time_synchronized } = forecast;
  const time = new Date(millisecondsOf(time_unix_nano)).toLocaleString(undefined, {
    dateStyle: "long",
    timeStyle: "short",
  });
  const losing = losesReadings(forecast);
  const text = `The cluster’s time is ${time}. ${is_time_synchronized ? "A" : "No"} time server keeps it.`;
  return confirm("Is the date right?", losing ? text : `${text} No reading is too old by that time.`, {
    warnings: forecast.warnings,
    action: losing ? "Confirm it and delete old readings" : "Confirm the date",
    look: losing ? "danger" : "primary",
    premise,
    onConfirm: () => call("PolicyService/ConfirmTime", { time_unix_nano }),
  });
}

/** @param {Proto.Policy} policy @param {Proto.Policy[]} policies */
function policyRow(policy, policies) {
  const name = nameOf(policy);
  const removing = html`<${ChangeButton} class="danger" aria-label="Remove ${name}"
    onPress=${() => remove(policies, policy)}>Remove<//>`;
  return html`<${Item} key=${JSON.stringify([policy.sensor, policy.metric])} name=${name} about=${describe(policy)}>
    <${ChangeButton} aria-label="Change ${name}" onPress=${() => edit(policies, policy)}>Change<//>
    ${!isAll(policy) && removing}
  <//>`;
}

export const KeepingSection = section(
  "Keeping readings",
  () => Promise.all([call("PolicyService/ListPolicies"), call("ClusterService/GetStatus")]),
  ([{ policies, held }, status]) => {
    const shown = [policies.find(isAll) ?? NO_RULE, ...policies.filter((policy) => !isAll(policy))];
    const waiting = html`<${Warning}>
      <p>Deleting is held: ${held}</p>
      <${ChangeButton} onPress=${confirmTime}>Confirm the date<//>
    <//>`;
    return html`<${Space} status=${status} />
      ${held ? waiting : null}
      <${Items} rows=${shown.map((policy) => policyRow(policy, policies))} />
      ${shown.length > 1 && html`<p class="hint">Where several rules match a series, the narrower pattern wins. If neither is narrower, the series is kept for the longer time, with the averages of both.</p>`}
      <div class="actions"><${ChangeButton} onPress=${() => edit(policies)}>Add a rule<//></div>`;
  },
);
