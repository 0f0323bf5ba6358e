// Links. The part of the URL after "#" holds the screen's path and all its filters.

/** @typedef {Record<string, string | number | bigint | boolean | null | undefined>} Query */

/**
 * Splits a link, by default the current one. The path stays escaped and has no outer slashes.
 * @param {string} [link]
 */
export function parseHref(link = location.hash) {
  const [path = "", ...query] = link.split("?");
  return { path: path.replace(/^#\/?|\/$/g, ""), query: new URLSearchParams(query.join("?")) };
}

/**
 * @param {(string | number | bigint)[]} segments
 * @param {Query} [query]
 */
export function href(segments, query = {}) {
  return hrefWith(query, `#/${segments.map((segment) => encodeURIComponent(String(segment))).join("/")}`);
}

/**
 * A link, by default the current one, with a changed query. Empty values and `false` are removed.
 * @param {Query} changes
 * @param {string} [link]
 */
export function hrefWith(changes, link) {
  const { path, query } = parseHref(link);
  for (const [name, value] of Object.entries(changes)) {
    if ((value ?? "") === "" || value === false) query.delete(name);
    else query.set(name, String(value));
  }
  return query.size ? `#/${path}?${query}` : `#/${path}`;
}

/** @param {string} link */
export function navigate(link) {
  location.hash = link;
}

/**
 * The parameters of `path`, if it matches a pattern such as "groups/:group/:tab?".
 * @param {string} pattern
 * @param {string} path
 */
export function matchPath(pattern, path) {
  const source = pattern.replace(/\/:(\w+)(\??)/g, "(?:/(?<$1>[^/]+))$2");
  const match = new RegExp(`^${source}$`).exec(path);
  if (!match) return undefined;
  try {
    return new Map(Object.entries(match.groups ?? {}).map(([name, value = ""]) => [name, decodeURIComponent(value)]));
  } catch {
    return undefined; // a malformed escape
  }
}
