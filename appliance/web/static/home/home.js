// The first page: what fires, whether the readings are safe, and a card for each device, by room.

import { get } from "../call.js";
import * as format from "../format.js";
import { live, useLive } from "../live.js";
import { reloadIfOutdated } from "../outdated.js";
import { pins } from "../pins.js";
import { firstOf, keyOf } from "../series.js";
import { isOwner } from "../session.js";
import { useAnswer, useListener, useRedraw } from "../ui/hooks.js";
import { Button, classes, ErrorLine, LazyPage, toast } from "../ui/parts.js";
import { html, useLayoutEffect, useRef, useState } from "../ui/preact.js";
import { AlarmBox } from "./alarm-box.js";
import { BackupLine } from "./backup-line.js";
import { DeviceCard, PinnedTile } from "./cards.js";
import { ClusterLine } from "./cluster-line.js";
import { offsetsIn, Pager, Search, SearchBar, useAddress } from "./list-controls.js";
import { refocus, useKeptFocus } from "./rows.js";

/**
 * @typedef {import("#api").HomeAnswer & { q: string, showsHidden: boolean, showsFolded: boolean }} Cards an answer,
 *   with what was asked
 */

const REFRESH_MS = 5000;
const BEHIND_MS = 1000;
const NOW_MS = 15000;

const isWhole = (/** @type {Cards} */ cards) => !cards.q && !cards.showsHidden && !cards.showsFolded;
const tellUnsent = () => toast("The node did not send this dialog. Reload the page.", "bad");

/** @param {{ parameters: URLSearchParams }} props */
export default function HomePage({ parameters }) {
  const showsHidden = parameters.has("hidden");
  const showsFolded = parameters.has("folded");
  // The offset of this page comes first, and those of the pages before it follow.
  const [{ q, offsets }, setQuery] = useState({ q: parameters.get("q") ?? "", offsets: offsetsIn(parameters) });
  async function ask() {
    const asked = {
      s: firstOf(pins()),
      q,
      offset: offsets[0],
      hidden: Number(showsHidden),
      folded: Number(showsFolded),
    };
    return { ...(await get("/api/v1/home", asked)), q, showsHidden, showsFolded };
  }
  const every_ms = (/** @type {Cards | undefined} */ cards) => (cards?.is_behind ? BEHIND_MS : REFRESH_MS);
  const { answer: cards, error, reload } = useAnswer(ask, [q, offsets], { every_ms });
  useListener(document, "constant", reload);
  useAddress("home", {
    q,
    hidden: showsHidden && "1",
    folded: showsFolded && "1",
    offset: offsets.filter(Boolean).join(),
  });
  // A view asks the node seldom, so an edit or a delete builds the views anew.
  const [editCount, setEditCount] = useState(0);
  function showEdit() {
    setEditCount((count) => count + 1);
    return reload();
  }
  useSteadyCards();
  const content = useRef(null);
  useKeptFocus(content);

  /** @param {{ device: string, name: string }} card */
  async function openDevice({ device, name }) {
    await (
      await import("./device.js").catch(reloadIfOutdated).catch(tellUnsent)
    )?.openDevice({ device, name, onChange: showEdit });
    refocus(content.current, device);
  }
  /** @param {import("#api").HomeRow} row */
  async function openSeries(row) {
    if (await (await import("./edit.js").catch(reloadIfOutdated).catch(tellUnsent))?.editSeries(row)) showEdit();
  }
  async function openRooms() {
    const rooms = new Set(cards?.groups.flatMap((card) => card.room || []));
    await (await import("./rooms.js").catch(reloadIfOutdated).catch(tellUnsent))?.giveRooms([...rooms]);
    reload();
  }
  useLayoutEffect(() => {
    const device = parameters.get("device");
    if (device !== null) openDevice({ device, name: q });
  }, []);

  // Connect stays when the first readings arrive, because the owner may be reading its values.
  const isEmpty = cards && isWhole(cards) && !cards.series_count && !cards.hidden_count;
  const [wasEmpty, setWasEmpty] = useState(false);
  const showsConnect = wasEmpty || Boolean(isEmpty && !cards.is_behind);
  useLayoutEffect(() => setWasEmpty(showsConnect), [showsConnect]);
  const arrived = html`Readings have arrived.${" "}
    <button type="button" class="primary" onClick=${() => setWasEmpty(false)}>Show them</button>`;
  const shown = showsConnect ? undefined : cards;

  const search = (/** @type {{ q: string }} */ { q }) => setQuery({ q, offsets: [0] });
  const turn = (/** @type {{ offset: number }} */ { offset }) =>
    setQuery({ q, offsets: [offset, ...offsets.filter((each) => each < offset)] });
  const hiddenCount = showsHidden ? 0 : (shown?.hidden_count ?? 0);
  const foldedCount = shown && isWhole(shown) ? shown.folded_count : 0;
  const folded = `${format.counted(foldedCount, "device")} seen once or long ago`;
  const heading = showsHidden ? "Hidden" : showsFolded && "Seen once or long ago";
  const title = heading
    ? html`<div class="bar"><h1>${heading}</h1><a href="#/home">Back to Home</a></div>`
    : html`<h1 class="sr">Home</h1>`;
  return html`<${GreyWhenCutOff}>
    ${!showsConnect && title}
    <${AlarmBox} answer=${cards?.alarms} now=${cards?.now_ms} onChange=${reload} />
    <${SearchBar} hidden=${showsConnect}>
      ${!showsConnect && html`<${ClusterLine} />`}
      <span class="newest-reading">${shown && newestReading(shown)}</span>
      <${Search} label="Search sensors" placeholder="Search devices and rooms" first=${q} onSearch=${search} />
    <//>
    ${showsConnect ? html`<${ClusterLine} onlyProblems />` : html`<${BackupLine} />`}
    <${ErrorLine} error=${error && live.state === "open" && `The sensors could not be read: ${error.message}`} />
    <p class="muted remark" role="status">${shown ? remarkOn(shown) : showsConnect && !isEmpty && arrived}</p>
    <div ref=${content}>
      ${showsConnect && html`<${FirstConnect} />`}
      ${shown && isWhole(shown) && !offsets[0] && shown.views.length > 0 && html`<${Views} key=${editCount} names=${shown.views} />`}
      ${shown && html`<${Rooms} cards=${shown} onDevice=${openDevice} onSeries=${openSeries} onChange=${reload} />`}
    </div>
    <div class="bar after">
      <${Pager} class="together" previous=${offsets[1] ?? null} next=${shown?.next_offset ?? null} onTurn=${turn} />
      ${isOwner() && (shown?.group_count ?? 0) > 1 && html`<${Button} onPress=${openRooms}>Give devices a room<//>`}
      ${foldedCount > 0 && html`<a href="#/home?folded">${folded}</a>`}
      ${hiddenCount > 0 && html`<a href=${`#/home?hidden${q && `&${new URLSearchParams({ q })}`}`}>${format.count(hiddenCount)} hidden series</a>`}
    </div>
  <//>`;
}

/**
 * Keep the card that the reader looks at in its place, while a render changes what is above it. In columns, browsers do
 * not.
 */
function useSteadyCards() {
  // A curve may give a value more digits, so that its row wraps. The row alone would render without this hook.
  useListener(document, "curves", useRedraw());
  const topOf = (/** @type {Element} */ element) => element.getBoundingClientRect().top;
  const cards =
    scrollY > 0
      ? [...document.querySelectorAll(".rooms :focus, .pins :focus"), ...document.querySelectorAll(".group")]
      : [];
  const anchor = cards.find((card) => topOf(card) >= 0 && topOf(card) < innerHeight);
  const before = anchor ? topOf(anchor) : 0;
  useLayoutEffect(() => {
    if (anchor?.isConnected) scrollBy(0, topOf(anchor) - before);
  });
}

/**
 * This renders each second, and Preact skips the children, which stay the same.
 * @param {{ children: unknown }} props
 */
const GreyWhenCutOff = ({ children }) =>
  html`<div class=${classes("home", useLive().isCutOff && "unheard")}>${children}</div>`;

const FirstConnect = () =>
  html`<${LazyPage} load=${() => import("../connect/connect.js")} parameters=${new URLSearchParams("first=1")} />`;

/** @param {{ names: string[] }} props */
const Views = ({ names }) =>
  html`<${LazyPage} load=${() => import("../chart/view-card.js")}
    parameters=${new URLSearchParams(names.map((name) => ["view", name]))} />`;

/** @param {Cards} cards */
function remarkOn({ is_behind, more_pinned_count, groups, hidden_count, q, showsHidden, showsFolded }) {
  if (is_behind) return "The node is still sorting its series. More may follow.";
  if (more_pinned_count) return `${format.count(more_pinned_count)} more series are pinned than Home shows.`;
  if (groups.length) return null;
  if (q && hidden_count && !showsHidden) return "Only hidden series have that in their name.";
  if (q && showsHidden) return "Nothing that is hidden has that in its name.";
  if (q) return "No device, room or series has that in its name.";
  if (showsFolded) return "No device is folded away.";
  return showsHidden ? "Nothing is hidden." : "There is no reading to show.";
}

/** An age is told only if no device that is left off this page can have a newer reading. @param {Cards} cards */
function newestReading(cards) {
  const { now_ms, groups, group_count } = cards;
  const times = groups.flatMap((card) => [card.heard_ms ?? 0, ...card.series.map((row) => row.time_ms ?? 0)]);
  const newest_ms = Math.max(0, ...times.filter((time_ms) => time_ms <= now_ms + NOW_MS));
  if (now_ms - newest_ms < NOW_MS) return "Newest reading: now.";
  const hasAll = isWhole(cards) && groups.length === group_count;
  return hasAll && newest_ms > 0 && `Newest reading: ${format.ago(newest_ms, now_ms)}.`;
}

/**
 * @param {{ cards: Cards, onDevice: (card: Cards["groups"][number]) => void,
 *   onSeries: (row: Cards["pinned"][number]) => void, onChange: () => void }} props
 */
function Rooms({ cards, onDevice, onSeries, onChange }) {
  const { groups, now_ms } = cards;
  const tiles = (isWhole(cards) ? cards.pinned : []).map(
    (row) => html`<${PinnedTile} key=${keyOf(row)} row=${{ ...row, now_ms }} onOpen=${() => onSeries(row)} />`,
  );
  const rooms = [...new Set(groups.map((card) => card.room))];
  const isAlone = rooms.length + tiles.length === 1;
  /** @param {Cards["groups"][number]} card */
  const deviceCard = (card) =>
    html`<${DeviceCard} key=${card.device} card=${card} now_ms=${now_ms} onOpen=${() => onDevice(card)}
      onChange=${onChange} />`;
  /** @param {string} room */
  function section(room) {
    const own = groups.filter((card) => card.room === room);
    return html`<div key=${room} class="room" style=${{ "--cards": own.length, "--columns": Math.max(own.length, 2) }}>
      <h2 class=${classes(!room && isAlone && "sr")}>${room || (isAlone ? "Devices" : "Other devices")}</h2>
      <div class="cards">${own.map(deviceCard)}</div>
    </div>`;
  }
  const pinned = html`<section class="pinned"><h2>Pinned</h2><ul class="pins">${tiles}</ul></section>`;
  return html`${tiles.length > 0 && pinned}<div class="rooms">${rooms.map(section)}</div>`;
}
