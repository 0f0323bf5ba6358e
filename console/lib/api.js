// The client of the HTTP API. Routes are spelled as in /openapi.json, which gives them their types.

import { parseJson, toJson } from "./json.js";

export { parseJson, toJson };

/** @import { components } from "../types/api.js" */
/** @import { Method, Options, Path, Result, UntypedOptions } from "../types/requests.js" */
/** @typedef {number | bigint} Int64 A bigint only beyond 2^53. */
/**
 * @template {keyof components["schemas"]} Name
 * @typedef {components["schemas"][Name]} Schema
 */

const ROOT = new URL("../../", import.meta.url);
const GET_TIMEOUT_MS = 15_000;
const SLOW_MS = 3000;

/**
 * Emits `unauthenticated` for a 401, `suspect` when the node may have stopped responding, and
 * `recovered` when it responds again after an outage.
 */
export const apiEvents = new EventTarget();

export class ApiError extends Error {
  /**
   * @param {number} status 0 if there was no response
   * @param {string} message
   * @param {string | null} [kafkaError]
   */
  constructor(status, message, kafkaError) {
    super(message);
    this.status = status;
    this.kafkaError = kafkaError;
  }

  /** Whether the same request may succeed later. */
  get isTemporary() {
    return [0, 429, 502, 503, 504].includes(this.status);
  }
}

/** @type {string | undefined} */
let knownClusterId;

/** @returns {Promise<string | undefined>} */
async function clusterId() {
  knownClusterId ??= (await api.get("/v3/clusters")).data[0]?.cluster_id;
  return knownClusterId;
}

/**
 * @param {string} route
 * @param {UntypedOptions} options
 */
function urlOf(route, { path, query }) {
  const values = new Map([["cluster_id", knownClusterId], ...Object.entries(path ?? {})]);
  const filled = route.replace(/\{(\w+)\}/g, (_, name) => {
    const value = String(values.get(name) ?? "");
    // A browser resolves "." and ".." even when escaped, so the API has a spelling for these names.
    return /^\.\.?$/.test(value) ? `%FF${value}` : encodeURIComponent(value);
  });
  const url = new URL(`.${filled}`, ROOT);
  for (const [name, value] of Object.entries(query ?? {})) {
    if ((value ?? "") === "") continue;
    for (const element of [value].flat()) url.searchParams.append(name, String(element));
  }
  return url.href;
}

/**
 * Turns a network failure or timeout into an `ApiError`. The caller's own abort passes through.
 * @template T
 * @param {Promise<T>} transfer
 * @param {Method} method
 */
async function overNetwork(transfer, method) {
  try {
    return await transfer;
  } catch (error) {
    if (isAbort(error)) throw error;
    apiEvents.dispatchEvent(new Event("suspect"));
    throw new ApiError(0, `The node did not respond.${method === "get" ? "" : " The request may have taken effect."}`);
  }
}

/** @param {unknown} error */
export function isAbort(error) {
  return error instanceof DOMException && error.name === "AbortError";
}

/**
 * @param {Method} method
 * @param {string} route
 * @param {UntypedOptions} options
 */
async function send(method, route, options) {
  for (const [name, value] of Object.entries(options.path ?? {})) {
    // An empty segment would select another route.
    if (value === "")
      throw new ApiError(400, `The ${name.replace(/_(name|id)$/, "").replaceAll("_", " ")} is missing.`);
  }
  if (route.includes("{cluster_id}")) await clusterId();
  const { signal, timeout, headers, body = method === "post" ? {} : undefined } = options;
  const pending = fetch(urlOf(route, options), {
    method: method.toUpperCase(),
    // X-Requested-With keeps the browser's own login dialog away.
    headers: { "content-type": "application/json", "x-requested-with": "fetch", ...headers },
    body: body === undefined ? null : toJson(body),
    cache: "no-store",
    signal: AbortSignal.any([signal ?? [], timeout ? AbortSignal.timeout(timeout) : []].flat()),
  });
  const slow = setTimeout(() => apiEvents.dispatchEvent(new Event("suspect")), SLOW_MS);
  const response = await overNetwork(pending, method).finally(() => clearTimeout(slow));
  if (response.ok) return response;
  /** @type {Partial<Schema<"Problem">> | null} A proxy's error page is not a problem document. */
  const problem = await response.json().catch(() => null);
  if (response.status === 401) apiEvents.dispatchEvent(new Event("unauthenticated"));
  else if (!problem) apiEvents.dispatchEvent(new Event("suspect"));
  // The schema registry's errors have only `message`.
  const message = problem?.detail ?? problem?.message ?? `HTTP status ${response.status}`;
  // A leading name of a Kafka error only repeats the sentence that follows it.
  const text = message.replace(/^[A-Z]+(_[A-Z]+)+: /, "");
  throw new ApiError(response.status, text, problem?.kafka_error);
}

/**
 * @template {Method} M
 * @param {M} method
 */
function requester(method) {
  /**
   * @template {Path<M>} P
   * @param {P} route
   * @param {Options<M, P>} [options]
   */
  async function request(route, options = {}) {
    const response = await send(method, route, { timeout: method === "get" ? GET_TIMEOUT_MS : 0, ...options });
    const text = await overNetwork(response.text(), method);
    return /** @type {Result<M, P>} */ (text ? parseJson(text) : undefined);
  }
  return request;
}

/**
 * The address of a download. One below /v3 needs an earlier request there, for the cluster id.
 * @template {Path<"get">} P
 * @param {P} route
 * @param {Options<"get", P>} [options]
 */
function url(route, options = {}) {
  return urlOf(route, options);
}

export const api = {
  get: requester("get"),
  post: requester("post"),
  put: requester("put"),
  patch: requester("patch"),
  delete: requester("delete"),
  url,
};
