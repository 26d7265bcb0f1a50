// Who is logged in. The document gets the event "session" when that changes.

/** @import { Routes } from "#api" */

const RENEW_EVERY_MS = 6 * 3600 * 1000;
const REFUSED_RETRY_EVERY_MS = 5000;
const PAGE_KEY_PLACE = "page-key";

/**
 * Return the secret that the node asks for beside the cookie. Other ports of this host get the cookie too, but cannot
 * read this origin's storage. Empty if the browser stores nothing.
 */
export function pageKey() {
  try {
    const key = localStorage.getItem(PAGE_KEY_PLACE) ?? crypto.getRandomValues(new Uint32Array(8)).join("-");
    localStorage.setItem(PAGE_KEY_PLACE, key);
    return key;
  } catch {
    return "";
  }
}

/**
 * Send a request to the node, with the page key. The address is taken relative to the page, which a proxy may serve
 * under a path.
 * @param {string} address @param {RequestInit} options
 */
export const fetchAsPage = (address, options = {}) =>
  fetch(`.${address}`, { ...options, headers: { ...options.headers, "x-raftberry-page-key": pageKey() } });

/** @type {Routes["/api/v1/session"]} */
export let session = {
  required: false,
  name: null,
  role: null,
  login_id: null,
  command: "sudo raftberry",
  obstacle: "",
};

export const loginCommand = () => `${session.command} login`;

export const isOwner = () => session.role === "owner";

/** Tell whether this reader has to log in before any page is shown. */
export const isLocked = () => session.required && !session.name;

/** Ask the node. The session stays as it was if the node does not answer. */
export async function refreshSession() {
  const found = await fetchAsPage("/api/v1/session")
    .then((answer) => (answer.ok ? answer.json() : session))
    .catch(() => session);
  if (JSON.stringify(found) === JSON.stringify(session)) return;
  session = found;
  document.dispatchEvent(new Event("session"));
}

// A display on the wall never loads the page again. Asking renews its cookie.
setInterval(() => session.login_id && refreshSession(), RENEW_EVERY_MS);
// The login may count again when the node no longer refuses it.
setInterval(() => session.obstacle && isLocked() && refreshSession(), REFUSED_RETRY_EVERY_MS);
