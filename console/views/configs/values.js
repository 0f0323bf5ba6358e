// Durations and sizes in configs and quotas. Values stay text, so 64-bit numbers are not rounded.

import * as format from "../../lib/format.js";

const LONG_MAX = "9223372036854775807";

const MEASURES = [
  {
    names: /\.ms$/,
    units: new Map(Object.entries({ ms: 1, s: 1000, min: 60_000, h: 3_600_000, d: 86_400_000 })),
    format: format.duration,
    hint: "Milliseconds, or a number with s, min, h or d.",
  },
  {
    names: /\.bytes$|_byte_rate$/,
    units: new Map(
      Object.entries({
        b: 1,
        kb: 1e3,
        mb: 1e6,
        gb: 1e9,
        tb: 1e12,
        kib: 2 ** 10,
        mib: 2 ** 20,
        gib: 2 ** 30,
        tib: 2 ** 40,
      }),
    ),
    format: format.bytes,
    hint: "Bytes, or a number with KiB, MiB, GiB or TiB.",
  },
];

/** @param {string} name */
export function measureOf(name) {
  return MEASURES.find((measure) => measure.names.test(name));
}

/**
 * Turns "1.5 h" into "5400000". Any other text is left for the server to validate.
 * @param {string} name
 * @param {string} text
 */
export function withoutUnit(name, text) {
  const [, whole = "", fraction = "", unit = ""] = /^(\d+)(?:\.(\d+))?\s*([a-z]+)$/i.exec(text.trim()) ?? [];
  const factor = measureOf(name)?.units.get(unit.toLowerCase());
  return factor ? String((BigInt(whole + fraction) * BigInt(factor)) / 10n ** BigInt(fraction.length)) : text.trim();
}

/**
 * "604800000" as "7 d", or undefined if the value has no unit.
 * @param {string} name
 * @param {string} value
 */
export function withUnit(name, value) {
  if (value === LONG_MAX || (value === "-1" && name.includes("retention"))) return "no limit";
  return /^\d+$/.test(value) ? measureOf(name)?.format(BigInt(value)) : undefined;
}
