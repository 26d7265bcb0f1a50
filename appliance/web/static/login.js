// The way in and out: the link of `raftberry login`, the page for a browser that is not logged in, and logging out.

import { post } from "./call.js";
import { fetchAsPage, isOwner, loginCommand, refreshSession, session } from "./session.js";
import { confirm } from "./ui/dialogs.js";
import { Copyable, ErrorLine, toast } from "./ui/parts.js";
import { html, useState } from "./ui/preact.js";

/** @import { CallError } from "./call.js" */

// The link for a display may name its view.
export const LOGIN_LINK = /^#\/?login=([^&]*)(?:&(.*))?$/;
const LINK_IS_OVER = "This link was used already, or its ten minutes are over. Make a new one.";

// Why the last link did not work. The login page shows it until the reader goes elsewhere.
let refusal = "";
addEventListener("hashchange", () => {
  refusal = "";
});

/** Log in with the secret in the address, if it has one. */
export async function followLoginLink() {
  const found = LOGIN_LINK.exec(location.hash);
  if (!found) return;
  // The secret leaves the address bar and the history before anything else happens.
  history.replaceState(null, "", found[2] ? `#/wall?${found[2]}` : "#/home");
  refusal = await redeem(found[1]).then(
    () => "",
    (/** @type {CallError} */ { status, message }) =>
      status === 401 ? LINK_IS_OVER : `The link could not be used. Open it again. (${message})`,
  );
  if (refusal) history.replaceState(null, "", "#/login");
}

/** Use a link. An owner is asked before a link that may only look takes the place of that login. @param {string} link */
async function redeem(link) {
  try {
    await post("/api/v1/session", { link });
  } catch (failure) {
    if (/** @type {CallError} */ (failure).status !== 409) throw failure;
    await refreshSession();
    const text =
      `This link may only look. It revokes the owner's login of this browser, and only “${loginCommand()}” on a node ` +
      "brings that back. Cancel shows you the same page, and leaves the link for the display.";
    if (await confirm("Make this browser a display?", text, { action: "Revoke the owner's login" }))
      await post("/api/v1/session?give_up_owner", { link });
  }
}

export async function logOut() {
  const answer = await fetchAsPage("/api/v1/session", { method: "DELETE" }).catch(() => null);
  await refreshSession();
  if (answer?.ok) return;
  toast(
    session.name ? "Not logged out: try again." : "Logged out. The cluster could not take this login off its list.",
  );
}

/** Show the login page. It sends the event "login" to the document after a login with a token. */
export const LoginPage = () =>
  html`<section class="card login">
    <h1>${session.obstacle ? "This node has a problem" : "Log in"}</h1>
    ${refusal && html`<${ErrorLine} error=${refusal} />`}
    ${session.obstacle ? html`<p>${session.obstacle}</p>` : html`<${LoginSteps} />`}
    ${session.required && !isOwner() && html`<${TokenForm} />`}
  </section>`;

const LoginSteps = () =>
  html`${isOwner() && html`<p>This browser is logged in as owner already. <a href="#/home">Go home</a></p>`}
    <${Copyable} label=${`Type this on ${session.command.startsWith("sudo") ? "one of your Pis" : "the container's host"}`} text=${loginCommand()} />
    <p>Then scan the code that it shows, or open its link.</p>
    <p class="muted">This browser then stays logged in until it has not been used for 90 days.</p>`;

function TokenForm() {
  const [error, setError] = useState("");
  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  function submit(event) {
    event.preventDefault();
    setError("");
    refusal = "";
    post("/api/v1/session", { token: event.currentTarget.token.value }).then(
      () => {
        if (location.hash === "#/login") history.replaceState(null, "", "#/home");
        document.dispatchEvent(new Event("login"));
      },
      ({ message }) => setError(message),
    );
  }
  return html`<form onSubmit=${submit}>
    <h2>Or only look, with a token</h2>
    <label for="token">Token</label>
    <input id="token" type="password" autocomplete="current-password" required />
    <${ErrorLine} error=${error} />
    <button type="submit">Log in</button>
  </form>`;
}
