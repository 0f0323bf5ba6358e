// Indents JSON as text. Only whitespace changes, so numbers, escapes and repeated names stay exact.

const STRING = /"(?:[ !#-[\]-\uffff]|\\["\\/bfnrt]|\\u[\da-fA-F]{4})*"/.source;
const LITERAL = /-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null/.source;
const TOKEN = new RegExp(String.raw`[ \t\r\n]*(?:(${STRING})|(${LITERAL})|([{}[\],:]))`, "gy");
const DEPTH_MAX = 40;

/** @typedef {{ kind: "name" | "string" | "literal" | "plain", text: string }} Token */

/**
 * @param {string} source
 * @param {boolean} [isPrefix] Accepts a document that ends early.
 * @returns {Token[] | undefined} nothing unless `source` is a JSON object or array
 */
export function indentJson(source, isPrefix) {
  if (!/^\s*[{[]/.test(source)) return undefined;
  /** @type {Token[]} */
  const tokens = [];
  /** @type {string[]} */
  const closers = [];
  /** @type {"value" | "name" | ":" | ","} */
  let expected = "value";
  let previous = "";
  let end = 0;
  const newline = () => `\n${"  ".repeat(closers.length)}`;

  for (const [match, string, literal, symbol = ""] of source.matchAll(TOKEN)) {
    const isFirst = previous === "{" || previous === "[";
    const space = isFirst || previous === "," ? newline() : previous === ":" ? " " : "";
    /** @type {Token} */
    const token = { kind: "plain", text: space + (string ?? literal ?? symbol) };
    if (symbol === closers.at(-1) && (isFirst || expected === ",")) {
      closers.pop();
      token.text = isFirst ? symbol : newline() + symbol;
      expected = ",";
    } else if (symbol === expected && closers.length > 0) {
      expected = symbol === "," && closers.at(-1) === "}" ? "name" : "value";
    } else if (expected === "name" && string) {
      token.kind = "name";
      expected = ":";
    } else if (expected === "value" && !symbol) {
      token.kind = string ? "string" : "literal";
      expected = ",";
    } else if (expected === "value" && "{[".includes(symbol) && closers.length < DEPTH_MAX) {
      closers.push(symbol === "{" ? "}" : "]");
      expected = symbol === "{" ? "name" : "value";
    } else {
      return undefined;
    }
    tokens.push(token);
    previous = symbol;
    end += match.length;
  }
  const rest = source.slice(end);
  if (closers.length === 0) return /[^ \t\r\n]/.test(rest) ? undefined : tokens;
  return isPrefix ? [...tokens, { kind: "plain", text: rest }] : undefined;
}

/**
 * Returns anything but an object or array unchanged.
 * @param {string} source
 */
export function prettyJson(source) {
  const tokens = indentJson(source);
  return tokens ? tokens.map((token) => token.text).join("") : source;
}
