// What stands around every page: the links to the pages, the state of the connection, the menu with the theme, the foot.

import { useFiring } from "./alarms/firing.js";
import { call } from "./call.js";
import * as format from "./format.js";
import { Icon } from "./icons.js";
import { useLive } from "./live.js";
import { logOut } from "./login.js";
import { isLocked, isOwner, loginCommand, session } from "./session.js";
import { useAnswer, useListener } from "./ui/hooks.js";
import { Menu } from "./ui/menu.js";
import { html, useState } from "./ui/preact.js";

const ICON = new URL("icon.svg", import.meta.url).href;

const NAME_EVERY_MS = 60_000;

/** @type {Record<string, string>} */
const THEMES = { auto: "◐ Auto", light: "☀ Light", dark: "☾ Dark" };
const dark = matchMedia("(prefers-color-scheme: dark)");

const chosenTheme = () => localStorage.getItem("theme") ?? "auto";

function applyTheme() {
  const isDark = chosenTheme() === "dark" || (chosenTheme() === "auto" && dark.matches);
  document.documentElement.dataset.theme = isDark ? "dark" : "light";
  document.dispatchEvent(new Event("themechange"));
}

applyTheme();
dark.addEventListener("change", applyTheme);

function ThemeButton() {
  const [theme, setTheme] = useState(chosenTheme);
  function next() {
    const names = Object.keys(THEMES);
    const chosen = names[(names.indexOf(theme) + 1) % names.length];
    localStorage.setItem("theme", chosen);
    setTheme(chosen);
    applyTheme();
  }
  const label = `Colours: ${theme}. Press to change.`;
  return html`<button id="theme" type="button" class="quiet" aria-label=${label} data-stays
    onClick=${next}>${THEMES[theme]}</button>`;
}

/** Return the cluster's name, or "" if it has none or the reader may not know it. */
export function useClusterName() {
  const ask = async () => (isLocked() ? "" : (await call("ClusterService/GetClusterName")).name);
  const { answer = "", reload } = useAnswer(ask, [isLocked()], { every_ms: NAME_EVERY_MS });
  useListener(document, "clustername", reload);
  return answer;
}

/** @param {{ page: string }} props */
function FiringCount({ page }) {
  const count = useFiring([page]).answer?.ringing_count;
  return count ? html`<span class="firing-count">${count}<span class="sr"> firing</span></span>` : null;
}

function Connection() {
  const live = useLive();
  const [text, look] =
    live.state === "open"
      ? live.isCutOff
        ? [`${live.own} does not answer`, "pill bad"]
        : [`connected to ${live.own}`, "pill good"]
      : live.state === "lost"
        ? ["connection lost", "pill bad"]
        : ["connecting", "pill"];
  return html`<span id="link" class=${look} role="status" hidden=${isLocked()}>${text}</span>`;
}

/**
 * @param {{ current: string, title: string, onRepeat: () => void }} props `onRepeat`: the reader has chosen the page
 *   that is shown
 */
export function Header({ current, title, onRepeat }) {
  useListener(document, "click", (/** @type {Event & { target: Element }} */ { target }) => {
    if (target.closest(".top a")?.getAttribute("href") === location.hash) onRepeat();
  });
  const to = (/** @type {string} */ name) => ({ href: `#/${name}`, "aria-current": name === current ? "page" : null });
  return html`<header class="top">
    <a class="brand" href="#/home"><img src=${ICON} alt="" width="26" height="26" /><span>${title}</span></a>
    <nav aria-label="Pages">
      <a ...${to("home")}><${Icon} name="home" />Home</a>
      <a ...${to("chart")}><${Icon} name="chart" />Chart</a>
      <a ...${to("alarms")}><${Icon} name="alarms" />Alarms${current && !isLocked() && html`<${FiringCount} page=${current} />`}</a>
      <a ...${to("settings")}><${Icon} name="settings" />Settings</a>
    </nav>
    <div class="top-end">
      <${Connection} />
      <${Menu} id="menu">
        <nav aria-label="More pages">
          <a ...${to("connect")}>Connect</a>
          <a ...${to("keys")}>Keys</a>
          <a ...${to("sensors")}>Sensors</a>
          <a ...${to("cluster")}>Cluster</a>
          <a ...${to("raft")}>Raft</a>
          <a id="login" ...${to("login")} hidden=${isOwner()}>Log in</a>
        </nav>
        <${ThemeButton} />
        <button id="logout" type="button" class="quiet" hidden=${!session.name} onClick=${logOut}>Log out</button>
      <//>
    </div>
  </header>`;
}

/**
 * Say that the page's node is gone, and link to the same page on the others. Their state is unknown.
 * @param {{ route: string }} props
 */
export function LostNode({ route }) {
  const live = useLive();
  if (!live.own || !live.isCutOff || isLocked()) return null;
  const links = live
    .otherDashboards()
    .map(({ name, url }, place) => html`${place ? " or " : ""}<a href=${url + route}>${name}</a>`);
  return html`<p class="notice lost-node" role="status">
    <strong>${live.own} has not answered since ${format.since(live.heard_ms || live.opened_ms)}.</strong>
    ${" This page is not up to date."}${links.length > 0 && html`${" Open it on "}${links}.`}
    ${links.length > 0 && session.login_id && html`${" You need a new login there: run "}<code>${loginCommand()}</code> on that node.`}
  </p>`;
}

/** Say that the page's node has no majority. It answers pages from its own data, which may then be behind. */
export function NoMajority() {
  const live = useLive();
  if (live.statusOf(live.own)?.has_quorum !== false || live.isCutOff || isLocked()) return null;
  return html`<p class="notice no-majority" role="status">
    <strong>${live.own} has no majority.</strong>
    ${" This page shows what that node has, which may be out of date."}
  </p>`;
}

export function Footer() {
  const live = useLive();
  const status = live.statusOf(live.own);
  const text =
    status &&
    `Raftberry ${status.version} · cluster ${status.cluster_id || "not bootstrapped yet"} · seen through ${live.own}`;
  return html`<footer class="foot"><span id="foot">${text}</span></footer>`;
}
