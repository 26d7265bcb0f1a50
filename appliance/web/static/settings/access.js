// @ts-nocheck
// Who may use the cluster: the logins of browsers, and the tokens of programs.

import { call } from "../call.js";
import { addToken } from "../connect/credentials.js";
import { milliseconds, refusedAt, sentence } from "../connect/parts.js";
import { h } from "../dom.js";
import { confirm, copyable, field, formDialog, select } from "../forms.js";
import { LOGIN_COMMAND, refreshSession, session } from "../session.js";
import { actions, asking, item, items, showOnce } from "./parts.js";

const day = (unixNano) => new Date(milliseconds(unixNano)).toLocaleDateString(undefined, { dateStyle: "medium" });

function describeToken({ rights, created_unix_nano }) {
  const may = (verb, globs, what) =>
    globs.length && `${verb} ${globs.includes("*") ? `all ${what}` : `${what} ${globs.join(", ")}`}`;
  const all = [
    rights.operator && "runs the cluster",
    may("writes", rights.write, "series"),
    may("reads", rights.read, "series"),
    may("writes", rights.key_write, "keys"),
    may("reads", rights.key_read, "keys"),
  ];
  const end = Number(rights.expires_unix_nano) ? ` Ends ${day(rights.expires_unix_nano)}.` : "";
  return `${sentence(all.filter(Boolean).join("; ") || "has no rights")} Made ${day(created_unix_nano)}.${end}`;
}

async function askForToken() {
  const name = field("Name", { required: true });
  const right = select("It may", [
    ["write", "write readings"],
    ["read", "read readings"],
    ["write read", "write and read readings"],
  ]);
  const series = field("Of these series", {
    required: true,
    value: "*",
    hint: "* is all of them. balcony/* is one sensor.",
  });
  let token;
  async function onSubmit() {
    const adding = addToken(
      name.value.trim(),
      Object.fromEntries(right.value.split(" ").map((each) => [each, [series.value.trim()]])),
    );
    token = await refusedAt({ name, rights: series }, adding);
  }
  const isMade = await formDialog("Add a token", [name, right, series], { submit: "Make the token", onSubmit });
  if (isMade) showOnce("The new token", "Copy it now. It is not shown again.", copyable("Token", token));
  return isMade;
}

export async function tokensSection(reload) {
  const { tokens } = await call("AccessService/ListTokens");
  const rows = tokens.map((token) => {
    const { name } = token;
    const ask = () =>
      confirm(`Revoke ${name}?`, "Programs with this token are refused at once. Their readings stay.", {
        action: "Revoke",
        onConfirm: () => call("AccessService/RevokeToken", { name }),
      });
    return item(
      name,
      describeToken(token),
      asking("Revoke", ask, reload, { look: "danger", "aria-label": `Revoke ${name}` }),
    );
  });
  return [
    items(rows, "No token yet. Programs need one to write or read by HTTP and gRPC."),
    actions(asking("Add a token", askForToken, reload)),
  ];
}

export async function loginsSection(reload) {
  const { logins, links } = await call("LoginService/ListLogins");
  const rows = [...logins, ...links].map((login) => {
    const isOwn = String(login.id) === String(session.login_id);
    const name = login.browser || login.name;
    const text = isOwn
      ? `This browser is logged out. “${LOGIN_COMMAND}” lets it in again.`
      : "That browser is logged out at once.";
    async function onConfirm() {
      await call("LoginService/EndLogin", { id: login.id });
      if (isOwn) await refreshSession();
    }
    const ask = async () =>
      (await confirm(`End the login of ${name}?`, text, { action: "End the login", onConfirm })) && !isOwn;
    const about = [
      isOwn && "This browser",
      login.name !== name && login.name,
      login.read_only && "only reads",
      links.includes(login) ? "its link was not opened yet" : `last used ${day(login.last_used_unix_nano)}`,
    ];
    return item(
      name,
      about.filter(Boolean).join(" · "),
      asking("End", ask, reload, { look: "danger", "aria-label": `End the login of ${name}` }),
    );
  });
  return [
    items(rows),
    h(
      "p",
      { class: "hint" },
      "For another browser, run ",
      h("code", {}, LOGIN_COMMAND),
      " on a node. With ",
      h("code", {}, "--read-only"),
      " it suits a display on the wall.",
    ),
  ];
}
