// Who is logged in. The document gets the event "session" when that changes.

/** @import { Routes } from "#api" */

export const LOGIN_COMMAND = "sudo raftberry login";

const RENEW_EVERY_MS = 6 * 3600 * 1000;

/** @type {Routes["/api/v1/session"]} */
export let session = { required: false, name: null, role: null, login_id: null };

export const isOwner = () => session.role === "owner";

/** Tell whether this reader has to log in before any page is shown. */
export const isLocked = () => session.required && !session.name;

/** Ask the node. The session stays as it was if the node does not answer. */
export async function refreshSession() {
  const found = await fetch("/api/v1/session")
    .then((answer) => (answer.ok ? answer.json() : session))
    .catch(() => session);
  if (JSON.stringify(found) === JSON.stringify(session)) return;
  session = found;
  document.dispatchEvent(new Event("session"));
}

// A display on the wall never loads the page again. Asking renews its cookie.
setInterval(() => session.login_id && refreshSession(), RENEW_EVERY_MS);
