// Requests to the broker, the login session, and whether the broker is reachable.
import { Store, useStore, withPrefix } from "./core.js";
import { withQuery } from "./router.js";

/**
 * @typedef {{user: string | null, login_required: boolean, methods: string[], can_log_out: boolean, read_only: boolean, node: number,
 *   cluster: string, version: string, schema_registry: boolean, command_options: string, queue_command_options: string,
 *   bootstrap: string, amqp: string | null, mqtt: string | null}} Session
 * @typedef {{query?: import("./router.js").Query, body?: unknown, signal?: AbortSignal, asText?: boolean}} RequestOptions
 */

const REQUEST_TIMEOUT_MS = 60_000;
/** A request that takes this long starts a check of the connection, which has the same time to succeed. */
const SLOW_MS = 5000;
const RECONNECT_MS = 1000;

export const session = new Store(/** @type {Session | null} */ (null));
/** Set while the broker does not respond. */
export const outage = new Store(/** @type {{since: number, error: ApiError} | null} */ (null));
/** Changes whenever all data on the page should be loaded again. */
export const revision = new Store(0);

export const refresh = () => revision.set(revision.value + 1);
/** Screens are rendered only once there is a session. */
export const useSession = () => /** @type {Session} */ (useStore(session));

export class ApiError extends Error {
  /** @param {number} status 0 if there was no response @param {string} message @param {any} [body] */
  constructor(status, message, body) {
    super(message);
    this.status = status;
    this.body = body;
  }

  /** @param {unknown} error */
  static from(error) {
    return error instanceof ApiError ? error : new ApiError(400, error instanceof Error ? error.message : String(error));
  }
}

/** The API accepts 64-bit integers as strings. @param {unknown} value */
export const toJson = (value) => JSON.stringify(value, (_, item) => (typeof item === "bigint" ? String(item) : item));

/** @param {string} method @param {string} url @param {RequestOptions} options @param {number} timeoutMs @returns {Promise<any>} */
async function send(method, url, { query, body, signal, asText }, timeoutMs) {
  let response, text, json;
  try {
    response = await fetch(withQuery(withPrefix(url.startsWith("/") ? url : `/api/console/${url}`), query), {
      method,
      headers: { "X-Millrace-Console": "1", "Content-Type": "application/json" },
      body: body instanceof Blob ? body : toJson(body),
      signal: AbortSignal.any([AbortSignal.timeout(timeoutMs), ...(signal ? [signal] : [])]),
    });
    text = await response.text();
  } catch {
    signal?.throwIfAborted();
    throw new ApiError(0, "The broker did not respond.");
  }
  try {
    json = JSON.parse(text || "null");
  } catch {
    throw new ApiError(response.ok ? 502 : response.status, `The response, with status ${response.status}, is not JSON.`);
  }
  if (response.ok) return asText ? text : json;
  throw new ApiError(response.status, json?.reason ?? `The request failed with status ${response.status}.`, json);
}

let isChecking = false;

/** Loads the session, and retries until the broker responds. */
export async function checkSession() {
  if (isChecking) return;
  isChecking = true;
  while (isChecking) {
    try {
      session.set(await send("GET", "session", {}, SLOW_MS));
      isChecking = false;
    } catch (error) {
      outage.set({ since: outage.value?.since ?? Date.now(), error: ApiError.from(error) });
      do await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
      while (document.hidden);
    }
  }
  if (!outage.value) return;
  outage.set(null);
  refresh();
}

/**
 * Returns the response's JSON, or throws an ApiError. A relative URL is under /api/console/.
 * @param {string} method @param {string} url @param {RequestOptions} [options]
 */
export async function request(method, url, options = {}) {
  const watchdog = setTimeout(checkSession, SLOW_MS);
  try {
    return await send(method, url, options, REQUEST_TIMEOUT_MS);
  } catch (error) {
    // A proxy in front of a dead broker responds with a status from 502 up.
    if (error instanceof ApiError && url !== "session" && [0, 401, 502, 503, 504].includes(error.status)) void checkSession();
    throw error;
  } finally {
    clearTimeout(watchdog);
  }
}
