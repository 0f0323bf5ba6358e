// Numbers and times as text. An absent value is a dash, and times are in the browser's zone.

/** @typedef {number | bigint | null | undefined} Quantity */
/** @typedef {Quantity | string} Instant Milliseconds since the epoch, or RFC 3339. */

const ABSENT = "–";
const EXACT = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });
const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

/**
 * @param {(value: number) => string} format
 * @returns {(value: Quantity) => string}
 */
function approximate(format) {
  return (value) => (Number.isFinite(Number(value ?? Number.NaN)) ? format(Number(value)) : ABSENT);
}

/**
 * @param {(date: Date) => string} format
 * @returns {(instant: Instant) => string}
 */
function temporal(format) {
  return (instant) => {
    const date = new Date(typeof instant === "string" ? instant : Number(instant ?? Number.NaN));
    // A record's timestamp can be any 64-bit number.
    return Number.isNaN(date.getTime()) ? String(instant ?? ABSENT) : format(date);
  };
}

/** @param {number} value */
const short = (value) => Number(value.toFixed(Math.abs(value) < 1 ? 2 : Math.abs(value) < 100 ? 1 : 0));
/** @param {number[]} parts */
const padded = (...parts) => parts.map((part) => String(part).padStart(2, "0"));

/**
 * Every digit, also of a bigint.
 * @param {Quantity} value
 */
export function integer(value) {
  return value === null || value === undefined ? ABSENT : EXACT.format(value);
}

export const compact = approximate((value) => COMPACT.format(value));
export const rate = approximate((value) => `${compact(value)}/s`);
export const percent = approximate((fraction) => `${short(fraction * 100)}%`);
export const byteRate = approximate((value) => `${bytes(value)}/s`);

export const bytes = approximate((value) => {
  const power = Math.min(Math.floor(Math.log2(Math.max(Math.abs(value), 1)) / 10), BYTE_UNITS.length - 1);
  return `${power ? short(value / 1024 ** power) : Math.round(value)} ${BYTE_UNITS[power]}`;
});

export const duration = approximate((ms) => {
  if (ms < 1000) return `${short(ms)} ms`;
  if (ms < 60_000) return `${short(ms / 1000)} s`;
  const seconds = Math.round(ms / 1000);
  const parts = [seconds / 86_400, (seconds / 3600) % 24, (seconds / 60) % 60, seconds % 60].map(Math.floor);
  const labelled = parts.map((count, index) => count && `${integer(count)} ${["d", "h", "min", "s"][index]}`);
  const first = parts.findIndex(Boolean);
  return labelled
    .slice(first, first + 2)
    .filter(Boolean)
    .join(" ");
});

export const clock = temporal((date) => padded(date.getHours(), date.getMinutes(), date.getSeconds()).join(":"));

export const dateTime = temporal(
  (date) => `${padded(date.getFullYear(), date.getMonth() + 1, date.getDate()).join("-")} ${clock(date.getTime())}`,
);

export const ago = temporal((date) => {
  const elapsed = Date.now() - date.getTime();
  const unit = [86_400_000, 3_600_000, 60_000, 1000].find((unit) => Math.abs(elapsed) >= unit);
  if (!unit) return "just now";
  const text = duration(Math.floor(Math.abs(elapsed) / unit) * unit);
  return elapsed > 0 ? `${text} ago` : `in ${text}`;
});

/**
 * @param {Quantity} count
 * @param {string} one
 * @param {string} [many]
 */
export function plural(count, one, many = `${one}s`) {
  return `${integer(count)} ${Number(count) === 1 ? one : many}`;
}

/**
 * "PREPARING_REBALANCE" or "PreparingRebalance" as "Preparing rebalance".
 * @param {string | null | undefined} name
 */
export function words(name) {
  return name ? sentence(name.replace(/[_-]|(?<=[a-z])(?=[A-Z])/g, " ").toLowerCase()) : ABSENT;
}

/**
 * Capitalizes a message of the server, unless it begins with a name such as `retention.ms`.
 * @param {string} text
 */
export function sentence(text) {
  return text.replace(/^[a-z](?=[a-z]*(?: |$))/, (letter) => letter.toUpperCase());
}
