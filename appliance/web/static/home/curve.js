// @ts-nocheck
// The small curve beside a value: 24 hours, scaled to its own lowest and highest mean, with gaps.

import { s } from "../dom.js";

const WIDTH = 96;
const HEIGHT = 24;
const EDGE = 2;
const WINDOW_MS = 1800e3;
const GAP_AFTER = 3;

export function makeCurve() {
  const path = s("path", {});
  const svg = s(
    "svg",
    { class: "curve", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, "aria-hidden": "true", preserveAspectRatio: "none" },
    path,
  );
  return { svg, path };
}

export const known = (means) => means.filter((each) => each !== null);

// Joins the windows of a sensor that writes less often than once in each. usual_ms: its time between two readings.
export function bridged(means, usual_ms) {
  const joined = [...means];
  let last = null;
  means.forEach((mean, place) => {
    if (mean === null) return;
    if (last !== null && (place - last - 1) * WINDOW_MS <= GAP_AFTER * usual_ms)
      for (let between = last + 1; between < place; between += 1)
        joined[between] = means[last] + ((mean - means[last]) * (between - last)) / (place - last);
    last = place;
  });
  return joined;
}

// 1 for each window in which a state had its active value, else 0. Without a reading, an unmixed window's state holds.
export function activity(means, active) {
  let held = null;
  return means.map((mean) => {
    if (mean === null) return held;
    held = Number(mean === active);
    return Number(mean !== 1 - active);
  });
}

// How much a total rose from each window to the next. A fall is a restart, and leaves a gap.
export const rises = (means) =>
  means.map((mean, place) => {
    const before = means[place - 1] ?? null;
    return mean === null || before === null || mean < before ? null : mean - before;
  });

// isSwitch: what is only on or off goes up and down in steps.
export function drawCurve(path, means, isSwitch = false) {
  const low = Math.min(...known(means));
  const span = Math.max(...known(means)) - low;
  const x = (place) => ((place + 0.5) * WIDTH) / means.length;
  const y = (mean) => (span > 0 ? HEIGHT - EDGE - ((mean - low) / span) * (HEIGHT - 2 * EDGE) : HEIGHT / 2);
  const parts = means.map((mean, place) => {
    if (mean === null) return "";
    const isFirst = place === 0 || means[place - 1] === null;
    if (isSwitch) {
      const [begin, end] = [place - 0.5, place + 0.5].map((each) => x(each).toFixed(1));
      return `${isFirst ? `M${begin} ` : "V"}${y(mean).toFixed(1)}H${end}`;
    }
    // A lone window is a dash, because a dot is too small to be seen.
    if (isFirst && (means[place + 1] ?? null) === null) return `M${(x(place) - 2).toFixed(1)} ${y(mean).toFixed(1)}h3`;
    return `${isFirst ? "M" : "L"}${x(place).toFixed(1)} ${y(mean).toFixed(1)}`;
  });
  path.setAttribute("d", parts.join(""));
}
