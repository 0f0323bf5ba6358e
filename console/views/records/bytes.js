// Conversions between bytes and their notations. Each is exact, or throws.

/** @import { Int64 } from "../../lib/api.js" */
/**
 * A key or value as the API returns it. `size` exceeds its length if it is truncated.
 * @typedef {{ type: string, data: string, size?: Int64 }} Data
 */
/** @typedef {{ read: (text: string) => Uint8Array, write: (bytes: Uint8Array) => string }} Notation */

/** @type {Notation} */
export const utf8 = {
  read: (text) => new TextEncoder().encode(text),
  write: (bytes) => new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes),
};

/** @type {Notation} */
export const base64 = {
  read(text) {
    const binary = atob(text);
    return new Uint8Array(binary.length).map((_, index) => binary.charCodeAt(index));
  },
  write: (bytes) =>
    btoa(
      slices(bytes, 8192)
        .map((slice) => String.fromCharCode(...slice))
        .join(""),
    ),
};

/** @type {Notation} */
export const hex = {
  read(text) {
    const digits = text.replace(/\s/g, "");
    if (digits.length % 2 || /[^\da-f]/i.test(digits)) throw new SyntaxError("Expected pairs of hex digits.");
    return Uint8Array.from(digits.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16));
  },
  write: (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" "),
};

/** @param {Data} data */
export function bytesOf({ type, data }) {
  return (type === "STRING" ? utf8 : base64).read(data);
}

/**
 * @param {string} encoded
 * @returns {Data}
 */
export function dataOfBase64(encoded) {
  try {
    return { type: "STRING", data: utf8.write(base64.read(encoded)) };
  } catch {
    return { type: "BINARY", data: encoded };
  }
}

/** @param {Uint8Array} bytes */
export function hexDump(bytes) {
  const lines = slices(bytes, 16).map((line, index) => {
    const ascii = String.fromCharCode(...line).replace(/[^ -~]/g, ".");
    return `${(index * 16).toString(16).padStart(4, "0")}  ${hex.write(line).padEnd(47)}  ${ascii}`;
  });
  return lines.join("\n");
}

/**
 * @param {Uint8Array} bytes
 * @param {number} size
 */
function slices(bytes, size) {
  return Array.from({ length: Math.ceil(bytes.length / size) }, (_, n) => bytes.subarray(n * size, (n + 1) * size));
}
