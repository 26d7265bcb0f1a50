// Preact with its hooks, and `html`, which makes its elements from templates. Pages import them from here.

import { escapeControls } from "../format.js";
import htm from "../vendor/htm.js";
import { h, options } from "../vendor/preact.js";

export { createContext, render } from "../vendor/preact.js";
export {
  useContext,
  useEffect,
  useLayoutEffect,
  useMemo,
  useReducer,
  useRef,
  useState,
} from "../vendor/preact-hooks.js";

/** @typedef {import("preact").ComponentChildren} Children */

// Each text of a page passes here, so that no name can turn the direction of the value beside it.
options.vnode = (/** @type {import("preact").VNode<any>} */ node) => {
  if (typeof node.props === "string") node.props = escapeControls(node.props);
  else if (typeof node.type === "string" && typeof node.props.title === "string")
    node.props.title = escapeControls(node.props.title);
};

/** A value in `${}` is text or an element, never markup. */
export const html = htm.bind(h);
