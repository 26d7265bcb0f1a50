// The kinds of series in the owner's words. To the owner, the refinements of a meter are kinds like the others.

/** @import { DescribedSeries, Methods } from "#api" */

/** @typedef {keyof typeof KINDS} OwnersKind */

/** @satisfies {Record<string, { words: string, request: Methods["DeviceService/SetDescription"]["request"] }>} */
export const KINDS = {
  measurement: { words: "Measurement", request: { kind: "KIND_MEASUREMENT" } },
  meter: { words: "Meter", request: { kind: "KIND_METER" } },
  lifetime: { words: "A total that never restarts", request: { meter_kind: "METER_KIND_LIFETIME" } },
  restarting: { words: "A counter that returns to 0", request: { meter_kind: "METER_KIND_RESTARTING" } },
  net: { words: "A meter that may run backwards", request: { meter_kind: "METER_KIND_NET" } },
  amount: { words: "The amount of each interval", request: { meter_kind: "METER_KIND_AMOUNT" } },
  state: { words: "State", request: { kind: "KIND_STATE" } },
};

/** @param {Pick<DescribedSeries, "kind" | "meter_kind">} series @returns {OwnersKind} */
export const kindOf = ({ kind, meter_kind }) => (kind === "meter" ? meter_kind : kind);
