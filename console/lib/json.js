// JSON that keeps 64-bit integers exact. An integer beyond 2^53 is a bigint; all else is as usual.

/** An escape, a quote or a number. Matching whole strings would overflow the stack on long ones. */
const TOKEN = /\\["\\]|"|-?\d[\d.eE+-]*/g;
/** Marks an integer that passes through the native functions as a string. No record can guess it. */
const MARK = `${crypto.getRandomValues(new Uint32Array(4)).join("-")}:`;

class RawJson {
  /** @param {string} text */
  constructor(text) {
    this.text = text;
  }
}

/**
 * @param {string} text
 * @returns {unknown}
 */
export function parseJson(text) {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  let inString = false;
  const marked = text.replace(TOKEN, (token) => {
    if (token === '"') inString = !inString;
    const isLarge = !inString && /^-?[1-9]\d*$/.test(token) && !Number.isSafeInteger(Number(token));
    return isLarge ? `"${MARK}${token}"` : token;
  });
  return JSON.parse(marked, (_, value) =>
    typeof value === "string" && value.startsWith(MARK) ? BigInt(value.slice(MARK.length)) : value,
  );
}

/**
 * @param {unknown} data
 * @param {number} [indent]
 */
export function toJson(data, indent) {
  /** @type {string[]} */
  const texts = [];
  /** @type {(name: string, value: unknown) => unknown} */
  const mark = (_, value) => {
    const text = value instanceof RawJson ? value.text : typeof value === "bigint" && String(value);
    return text ? MARK + (texts.push(text) - 1) : value;
  };
  const marked = JSON.stringify(data ?? null, mark, indent);
  return marked.replace(new RegExp(`"${MARK}(\\d+)"`, "g"), (_, index) => texts[index] ?? "");
}

/**
 * A value that `toJson` writes as `text`, with every digit. Throws unless `text` is JSON.
 * @param {string} text
 * @returns {unknown}
 */
export function rawJson(text) {
  JSON.parse(text);
  return new RawJson(text);
}
