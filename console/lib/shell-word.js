// Reads a name back from a command that the server suggests. raft/src/shell.rs quotes it.

/**
 * @param {string} word One word as the server writes it: `plain`, `'quoted'` or `$'octal\012'`.
 * @returns {string} What a shell would pass to the program.
 */
export function unquote(word) {
  if (!word.startsWith("$'")) return word.replace(/'([^']*)'|\\(.)/g, "$1$2");
  const hex = (/** @type {string} */ octal) => Number.parseInt(octal, 8).toString(16).padStart(2, "0");
  return decodeURIComponent(word.slice(2, -1).replace(/\\([0-7]{3})/g, (_, octal) => `%${hex(octal)}`));
}
