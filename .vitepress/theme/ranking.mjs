// The options of MiniSearch, for the index and for the browser. tests/docs/questions.txt measures them.
import { stemmer } from "stemmer";

const STOP_WORDS = new Set(
  `a an and any are as at be by can do does for from has have how i if in into is it its me my of on or should
  that the there this to use using want was what when where which why with you your`.split(/\s+/),
);

/** Split a text into words. "e-mail" also gives "email". */
function tokenize(text) {
  const words = text.replace(/&#?\w+;|\w+n['’]t\b|['’]s\b/g, " ").match(/[\p{L}\p{N}]+(-[\p{L}\p{N}]+)*/gu) ?? [];
  return words.flatMap((word) => (word.includes("-") ? [...word.split("-"), word.replaceAll("-", "")] : word));
}

/** Rank a guide above the reference. The generated lists of calls and commands have nearly every word. */
function boostDocument(address) {
  if (/\/reference\/(api|commands)\./.test(address)) return 0.5;
  return address.includes("/reference/") ? 0.75 : 1;
}

export const ranking = {
  options: {
    fields: ["text"],
    tokenize,
    processTerm: (word) => (STOP_WORDS.has(word.toLowerCase()) ? null : stemmer(word)),
  },
  searchOptions: {
    boostDocument,
    // Repetitions count for long (k), so that titles weigh. A whole page loses little against a section (b).
    bm25: { k: 3, b: 0.4, d: 0 },
    // A short word is the beginning or a misspelling of too many others.
    prefix: (word) => word.length > 2,
    fuzzy: (word) => word.length > 5 && 1,
    // The scores of all such words add up, and must not outweigh the word that was typed.
    weights: { prefix: 0.05, fuzzy: 0.05 },
  },
};
