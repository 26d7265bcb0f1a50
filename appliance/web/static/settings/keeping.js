// @ts-nocheck
// How long readings are kept: the policies, and how long the disk lasts.

import { call } from "../call.js";
import { milliseconds, refusedAt, warning } from "../connect/parts.js";
import { h } from "../dom.js";
import { bytes, count, duration } from "../format.js";
import { FieldError, checkbox, confirm, field, formDialog, select } from "../forms.js";
import { getJson } from "../call.js";
import { actions, asking, item, items } from "./parts.js";

const SECOND_NANO = 1_000_000_000n;
const HOUR_NANO = 3600n * SECOND_NANO;
const DAY_NANO = 24n * HOUR_NANO;
// As STEPS of node/retention/keeper.py.
const DROP_STEPS = 64n;
const CHOICES = [0, 7, 30, 90, 365, 730, 1825, 3650, 36500].map((days) => String(BigInt(days) * DAY_NANO));

const plural = (number, word) => `${count(number)} ${word}${number === 1 ? "" : "s"}`;
const isAll = ({ sensor, metric }) => sensor === "*" && metric === "*";
const isNoRule = ({ keep_nano, roll_ups }) => !BigInt(keep_nano) && !roll_ups.length;
const nameOf = (policy) => (isAll(policy) ? "All readings" : `${policy.sensor}/${policy.metric}`);

function span(nano) {
  const days = Number(BigInt(nano) / DAY_NANO);
  if (BigInt(nano) % DAY_NANO) return duration(Number(BigInt(nano) / SECOND_NANO));
  return days % 365 ? plural(days, "day") : plural(days / 365, "year");
}

const kept = (nano) => (BigInt(nano) ? `for ${span(nano)}` : "for ever");

function describe({ keep_nano, roll_ups }) {
  const windows = roll_ups.map((one) => `averages of ${one.step || span(one.width_nano)} ${kept(one.keep_nano)}`);
  return [`Kept ${kept(keep_nano)}`, ...windows].join("; ");
}

function whenDeleted({ keep_nano, roll_ups }) {
  const longest = [keep_nano, ...roll_ups.map((one) => one.keep_nano)].map(BigInt).reduce((a, b) => (a > b ? a : b));
  const hours = Math.ceil(Number((BigInt(keep_nano) || longest) / DROP_STEPS) / Number(HOUR_NANO));
  const step = hours > 48 ? plural(Math.ceil(hours / 24), "day") : plural(hours, "hour");
  const first = roll_ups.length ? " It stores their averages first." : "";
  return `The cluster looks for old readings every ten minutes.${first} It deletes them in batches, so some stay up to ${step} longer.`;
}

// Returns the stored sensors of the devices and series that have a display name.
async function sensorsNamed(name) {
  const { series } = await getJson(`/api/v1/series?${new URLSearchParams({ q: name, rollups: 0 })}`);
  const isNamed = (row) => [row.device_name, row.name].some((each) => each?.toLowerCase() === name.toLowerCase());
  return [...new Set(series.filter(isNamed).map((row) => row.sensor))];
}

// Resolves to whether the policy was set. It says first what the policy would delete.
async function save(policy) {
  const forecast = await call("PolicyService/GetPolicyForecast", { policy });
  const set = () => call("PolicyService/SetPolicy", { policy });
  const isLimited = [policy, ...policy.roll_ups].some((one) => BigInt(one.keep_nano));
  const isShort =
    Number(forecast.new_series_count) > Number(forecast.free_series_count) || Number(forecast.refused_count) > 0;
  const isIdle = !Number(forecast.series_count) && !isAll(policy);
  if (!isLimited && !isShort && !isIdle) return set().then(() => true);
  const losing = Number(forecast.losing_series_count);
  const oldest = new Date(milliseconds(forecast.oldest_lost_unix_nano)).toLocaleDateString(undefined, {
    dateStyle: "long",
  });
  const text = [
    `${describe(policy)}: that applies to ${count(Number(forecast.series_count))} series.`,
    isIdle
      ? "Rules take stored names, as the page Sensors lists them, and no display names. This one would wait for new series."
      : losing
        ? `Older readings of ${count(losing)} series, back to ${oldest}, will be deleted. Only a backup brings them back.`
        : isLimited && "No reading is that old yet.",
    isLimited && !isIdle && whenDeleted(policy),
    isShort && "Not all averages fit the limits on series. Readings stay until their averages can be written.",
  ];
  return confirm(losing ? "Delete old readings?" : "Set this rule?", text.filter(Boolean).join(" "), {
    action: losing ? "Delete old readings" : isIdle ? "Set it anyway" : "Set the rule",
    look: losing ? "danger" : "primary",
    onConfirm: set,
  });
}

// Without a policy, it asks for the series too.
async function edit(policy, policies) {
  const sensor = field("Sensors", {
    required: true,
    placeholder: "zigbee2mqtt/*",
    hint: "The stored name, not the display name. * stands for any text.",
  });
  const metric = field("Metrics", {
    required: true,
    value: "*",
    check: (text) =>
      policies.some((one) => one.sensor === sensor.value.trim() && one.metric === text.trim())
        ? "These series have a rule: change that one."
        : "",
  });
  const present = policy?.keep_nano ?? String(365n * DAY_NANO);
  const choices = [...new Set([...CHOICES, present])].sort((one, other) => Number(one) - Number(other));
  const keep = select(
    "Keep readings",
    choices.map((nano) => [nano, kept(nano)]),
    { value: present },
  );
  const averages =
    !policy?.roll_ups.length &&
    checkbox("Keep hourly averages for ever", { hint: "With minimum and maximum. They need little space." });
  let wanted;
  await formDialog(policy ? nameOf(policy) : "A rule for some series", [!policy && [sensor, metric], keep, averages], {
    submit: "Continue",
    async onSubmit() {
      const roll_ups = averages?.value ? [{ width_nano: String(HOUR_NANO), keep_nano: "0" }] : (policy?.roll_ups ?? []);
      const asked = {
        sensor: sensor.value.trim(),
        metric: metric.value.trim(),
        ...policy,
        keep_nano: keep.value,
        roll_ups,
      };
      if (isNoRule(asked) && !isAll(asked))
        throw new FieldError(keep, "Without averages, a rule needs an end. Choose 100 years.");
      // A wrong pattern is refused here, while the form is still open.
      const forecast =
        !isNoRule(asked) &&
        (await refusedAt(policy ? {} : { sensor, metric }, call("PolicyService/GetPolicyForecast", { policy: asked })));
      if (!policy && forecast && !Number(forecast.series_count)) {
        const stored = await sensorsNamed(asked.sensor);
        if (stored.length && !stored.includes(asked.sensor))
          throw new FieldError(
            sensor,
            `This is a display name. Type the stored one: ${stored.slice(0, 3).join(" or ")}`,
          );
      }
      wanted = asked;
    },
  });
  if (!wanted) return false;
  // Without any rule, all readings are kept for ever.
  if (isNoRule(wanted)) {
    if (policies.some(isAll)) await call("PolicyService/DeletePolicy", { sensor: "*", metric: "*" });
    return true;
  }
  return save(wanted);
}

function remove(policy, policies) {
  const limiting = policies.filter(
    (one) => one !== policy && [one, ...one.roll_ups].some((each) => BigInt(each.keep_nano)),
  );
  const rules = limiting.map((one) => `${nameOf(one)}: ${describe(one).toLowerCase()}`).join(". ");
  const text = limiting.length
    ? `Its series then follow the next rule that matches them, which deletes their older readings. ${rules}.`
    : "Its readings are then kept for ever.";
  return confirm(`Remove the rule for ${nameOf(policy)}?`, text, {
    action: "Remove the rule",
    onConfirm: () => call("PolicyService/DeletePolicy", { sensor: policy.sensor, metric: policy.metric }),
  });
}

function room({ reading_count, store_size_bytes, journal_size_bytes, store_limit_bytes, room_lasts_seconds }) {
  const used = Number(store_size_bytes) + Number(journal_size_bytes);
  const limit = Number(store_limit_bytes) ? ` of ${bytes(Number(store_limit_bytes))}` : "";
  const days = Math.floor(Number(room_lasts_seconds) / 86400);
  const lasts = Number.isNaN(days)
    ? "How long the space lasts is not known yet."
    : `At the pace of the last days, the space lasts ${days >= 730 ? plural(Math.floor(days / 365), "year") : plural(days, "day")}.`;
  return `The cluster holds ${plural(Number(reading_count), "reading")} in ${bytes(used)}${limit}. ${lasts}`;
}

export async function keepingSection(reload) {
  const [{ policies, held }, status] = await Promise.all([
    call("PolicyService/ListPolicies"),
    call("ClusterService/GetStatus"),
  ]);
  const all = policies.find(isAll) ?? { sensor: "*", metric: "*", keep_nano: "0", roll_ups: [] };
  const rows = [all, ...policies.filter((policy) => policy !== all)].map((policy) =>
    item(
      nameOf(policy),
      describe(policy),
      asking("Change", () => edit(policy, policies), reload, { "aria-label": `Change ${nameOf(policy)}` }),
      policy !== all &&
        asking("Remove", () => remove(policy, policies), reload, {
          look: "danger",
          "aria-label": `Remove ${nameOf(policy)}`,
        }),
    ),
  );
  return [
    h("p", {}, room(status)),
    held && warning(h("p", {}, `Nothing is deleted at present: ${held}`)),
    items(rows),
    rows.length > 1 &&
      h("p", { class: "hint" }, "Where several rules match a series, the one with the longest pattern decides."),
    actions(asking("Add a rule", () => edit(null, policies), reload)),
  ];
}
