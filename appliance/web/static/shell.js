// Builds the commands that pages suggest, so that a name stays one word when the owner pastes it. See util/shell.py.

/** @param {string | number} word */
export const shellWord = (word) =>
  /^[\w@%+:,./-]+$/.test(`${word}`) ? word : `'${`${word}`.replaceAll("'", "'\\''")}'`;

/**
 * @param {string} program Our own words, which are not quoted.
 * @param {string[]} values The positional arguments.
 * @param {(string | number)[]} options Flags and their values, word by word.
 */
export function shellCommand(program, values, options = []) {
  const separator = values.some((one) => one.startsWith("-")) ? ["--"] : [];
  return [program, ...[...options, ...separator, ...values].map(shellWord)].join(" ");
}
