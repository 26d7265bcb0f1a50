// The requests of the pages: `get` for the JSON of a view, and `call` for a gRPC method of the node.

import { fetchAsPage, refreshSession } from "./session.js";

/** @import { Methods, Routes } from "#api" */

// The node ends a call after 20 s. A node that lost its power ends nothing.
const CALL_MS_MAX = 30_000;
// Pages wait for one answer before they ask for the next, so a request that got lost has to end.
const GET_MS_MAX = 120_000;

/**
 * The requests that wait for an answer. One that went to a node without power gets none, and no error either.
 * @type {Set<AbortController>}
 */
const underWay = new Set();
const NODE_CHANGED = new Error("the page has found another node");

/**
 * The requests that wait to be sent, or null while they are sent at once.
 * @type {Set<() => void> | null}
 */
let held = null;

const NO_ANSWER = "the node did not answer";
const READING_METHOD = /\/(Get|List|Preview|Query)\w*$/;

class ProxyError extends Error {}

/** A refusal. `reason` is the node's error reason. If a `field` of the request is wrong, `description` says how. */
export class CallError extends Error {
  /** @param {string} message */
  constructor(message, { status = 0, reason = "", field = "", description = "" } = {}) {
    super(message);
    this.status = status;
    this.reason = reason;
    this.field = field;
    this.description = description;
  }
}

/**
 * Return the answer of a view. A parameter with a list is repeated, and one that is undefined is left out.
 * @template {keyof Routes} P
 * @param {P} path
 * @param {Record<string, string | number | string[] | undefined>} parameters
 * @returns {Promise<Routes[P]>}
 */
export async function get(path, parameters = {}) {
  const pairs = Object.entries(parameters).flatMap(([name, value = []]) =>
    [value].flat().map((each) => [name, `${each}`]),
  );
  try {
    const address = pairs.length ? `${path}?${new URLSearchParams(pairs)}` : path;
    return await send(address, { headers: { accept: "application/json" } }, GET_MS_MAX);
  } catch (failure) {
    if (failure !== NODE_CHANGED) throw failure;
    return get(path, parameters);
  }
}

/** Return a file that the node makes on request. @param {string} path @returns {Promise<Blob>} */
export const fetchFile = (path) => send(path, { method: "POST" }, GET_MS_MAX);

/** Let new requests wait, within their time limits. */
export function holdRequests() {
  held ??= new Set();
}

export function releaseRequests() {
  for (const release of held ?? []) release();
  held = null;
}

/** End the requests that went to a node that is gone. Views are asked again; a call may have changed something. */
export function abandonRequests() {
  for (const request of underWay) request.abort(NODE_CHANGED);
}

/** @param {string} address @param {RequestInit} options @param {number} limit_ms */
async function send(address, options, limit_ms) {
  const request = new AbortController();
  // The timer also bounds the reading of the body.
  setTimeout(() => request.abort(new Error(NO_ANSWER)), limit_ms);
  if (held)
    await new Promise((resolve) => {
      held?.add(() => resolve(null));
      request.signal.addEventListener("abort", resolve);
    });
  underWay.add(request);
  try {
    return await read(await fetchAsPage(address, { ...options, signal: request.signal }));
  } catch (failure) {
    // That is how fetch reports a lost connection, in words that differ by browser.
    throw request.signal.reason ?? (failure instanceof TypeError ? new Error(NO_ANSWER) : failure);
  } finally {
    underWay.delete(request);
  }
}

/**
 * Return the answer of a gRPC method, or an array of answers if it streams them. Messages are protobuf's JSON.
 * @template {keyof Methods} M
 * @param {M} method @param {Methods[M]["request"]} [request] @returns {Promise<Methods[M]["response"]>}
 */
export const call = (method, request) => post(`/api/v1/call/${method}`, request ?? {});

/**
 * Refuse a form whose setting is not as it was when the form was opened. Its change would undo somebody else's.
 * @param {string} what such as "This target" @param {unknown} shown @param {unknown} present
 */
export function refuseStale(what, shown, present) {
  if (JSON.stringify(shown) !== JSON.stringify(present))
    throw new Error(`${what} was changed or deleted meanwhile, so nothing was done. Reload to see how it is now.`);
}

/** Await a conditional change, and throw `conflict` if its condition fails. @param {Promise<unknown>} change @param {Error} conflict */
export const conditionally = (change, conflict) =>
  change.catch((failure) => {
    throw failure instanceof CallError && failure.reason === "CONDITION_FAILED" ? conflict : failure;
  });

/** Return a time of a message in milliseconds. Its JSON has 64-bit integers as text. @param {string} [nano] */
export const millisecondsOf = (nano) => Number(nano) / 1e6;

/** @param {string} path @param {object} body */
export async function post(path, body) {
  try {
    const headers = { "content-type": "application/json" };
    return await send(path, { method: "POST", headers, body: JSON.stringify(body) }, CALL_MS_MAX);
  } catch (failure) {
    if (failure instanceof CallError) throw failure;
    const cause = failure instanceof ProxyError ? failure.message : "The node did not answer";
    const doubt = READING_METHOD.test(path) ? "" : " A change may or may not have been made.";
    throw new CallError(`${cause}.${doubt}`, { reason: "NO_ANSWER" });
  }
}

/** Return the JSON or the file of an answer, or throw its refusal as a CallError. @param {Response} answer */
async function read(answer) {
  const type = answer.headers.get("content-type") ?? "";
  // A node sends none of these. It is no refusal: a proxy may have lost the answer to a change.
  if (type.startsWith("text/html") || [502, 504].includes(answer.status))
    throw new ProxyError(`A proxy answered in place of the node, with status ${answer.status}`);
  if (answer.ok) return type === "application/gzip" ? answer.blob() : answer.json();
  const isJson = type.startsWith("application/json");
  const { error, ...details } = isJson ? await answer.json() : { error: (await answer.text()).trim() };
  // The login may have ended. The page then hides its forms, or asks for a login.
  if (answer.status === 401) refreshSession();
  throw new CallError(error || `the node answered ${answer.status}`, { ...details, status: answer.status });
}
