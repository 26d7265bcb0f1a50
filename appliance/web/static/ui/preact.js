// Preact with its hooks, and `html`, which makes its elements from templates. Pages import them from here.

import htm from "../vendor/htm.js";
import { h } from "../vendor/preact.js";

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

/** A value in `${}` is text or an element, never markup. */
export const html = htm.bind(h);
