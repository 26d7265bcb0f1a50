// @partly-typed
// The words below a time axis, by the browser's language and zone; the day or year stands below where it begins.

const looks = [
  [31536000, { year: "numeric" }],
  [2419200, { month: "short" }, { year: "numeric" }],
  [86400, { day: "numeric", month: "short" }, { year: "numeric" }],
  [60, { hour: "numeric", minute: "2-digit" }, { day: "numeric", month: "short" }],
  [1, { hour: "numeric", minute: "2-digit", second: "2-digit" }, { day: "numeric", month: "short" }],
  [0, { second: "2-digit", fractionalSecondDigits: 3 }, { hour: "numeric", minute: "2-digit" }],
].map(([least, ...options]) => [least, ...options.map((each) => new Intl.DateTimeFormat(undefined, each))]);

export function timeLabels(times_s, step_s) {
  const [, above, below] = looks.find(([least]) => step_s >= least);
  let before = "";
  return times_s.map((time) => {
    const under = below?.format(time * 1000) ?? "";
    const isNew = under !== before;
    before = under;
    return above.format(time * 1000) + (isNew ? `\n${under}` : "");
  });
}
