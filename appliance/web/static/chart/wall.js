// The page for a display on the wall: one saved view that fills the screen, and stays for weeks.

import { useFiring } from "../alarms/firing.js";
import { AlarmBox } from "../home/alarm-box.js";
import { live } from "../live.js";
import { session } from "../session.js";
import { useInterval, useListener } from "../ui/hooks.js";
import { html, useLayoutEffect, useRef, useState } from "../ui/preact.js";
import { SavedViews } from "./saved.js";
import { ViewCard } from "./view-card.js";

const PLOT_HEIGHT_MIN = 150;
const FIT_EVERY_MS = 1000;

/** The browser ends the lock when the page is hidden, and may refuse it. */
const keepScreenOn = () => (document.hidden ? undefined : navigator.wakeLock?.request("screen").catch(() => {}));

function WallAlarms() {
  const { answer, reload } = useFiring();
  // On a wall, only a login that was made for it mutes, and not an owner's that was left there.
  const may_mute = answer?.may_mute && session.role === "read-only";
  return html`<${AlarmBox} answer=${answer && { ...answer, may_mute }} now=${live.now()} onChange=${reload} />`;
}

/** @param {{ parameters: URLSearchParams }} props */
export default function WallPage({ parameters }) {
  const name = parameters.get("view");
  const [height, setHeight] = useState(PLOT_HEIGHT_MIN);
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  /** Give the plots the height that the texts leave. */
  function fit() {
    const plots = [...(box.current?.querySelectorAll(".uplot") ?? [])].map((plot) => plot.clientHeight);
    const texts = (box.current?.offsetHeight ?? 0) - plots.reduce((a, b) => a + b, 0);
    if (plots.length) setHeight(Math.max(innerHeight - texts, PLOT_HEIGHT_MIN));
  }
  useInterval(fit, FIT_EVERY_MS);

  const lock = useRef(/** @type {ReturnType<typeof keepScreenOn>} */ (undefined));
  const renewLock = () => Object.assign(lock, { current: keepScreenOn() });
  useListener(document, "visibilitychange", renewLock);
  useLayoutEffect(() => {
    renewLock();
    return () => lock.current?.then((held) => held?.release());
  }, []);

  // Nobody is there to load the page of a node that was upgraded.
  const version = useRef("");
  useListener(live, "status", () => {
    const present = live.statusOf(live.own)?.version ?? "";
    version.current ||= present;
    if (present && present !== version.current) location.reload();
  });
  return html`<div class="chart wall" ref=${box}>
    <${WallAlarms} />
    ${name ? html`<${ViewCard} name=${name} height=${height} />` : html`<${SavedViews} page="wall" /><a href="#/home">Home</a>`}
  </div>`;
}
