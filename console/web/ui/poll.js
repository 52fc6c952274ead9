// Data that stays current while the page is visible.
import { useLayoutEffect, useMemo, useRef, useState } from "../vendor/hooks.js";
import { ApiError, outage, request, revision } from "./api.js";
import { Button } from "./controls.js";
import { DEFAULT_REFRESH_MS, html, refreshInterval, useStore } from "./core.js";
import { Failure, Notice, Spinner } from "./layout.js";
import { withQuery } from "./router.js";

/**
 * @template T
 * @typedef {{data: T | undefined, error: ApiError | undefined, loading: boolean, reload: () => void}} Result
 */
/**
 * @typedef {object} PollOptions
 * @property {number} [every] milliseconds between loads at the default refresh rate; 0 loads once
 * @property {boolean} [keep] show the previous data while data for new inputs is loading
 */

/** Each denial is an event in the audit log, so a denied request is repeated this many times less often. */
const DENIED_SLOWDOWN = 12;

/** Rows must not move or vanish under a dialog that acts on one of them. */
const isSuspended = () => document.hidden || outage.value !== null || document.querySelector("dialog[open] form") !== null;

/** Runs `load` now and then repeatedly, never twice at a time. @param {(signal: AbortSignal) => Promise<ApiError | undefined>} load @param {number} every */
function startPolling(load, every) {
  let controller = new AbortController();
  let timer = 0;
  const interval = () => (every * Number(refreshInterval.value)) / DEFAULT_REFRESH_MS;
  const cancel = () => {
    controller.abort();
    clearTimeout(timer);
  };
  const tick = () => {
    if (!interval()) return;
    if (isSuspended()) timer = setTimeout(tick, interval());
    else void run();
  };
  const run = async () => {
    cancel();
    controller = new AbortController();
    const [{ signal }, started] = [controller, performance.now()];
    const slowdown = (await load(signal))?.status === 403 ? DENIED_SLOWDOWN : 1;
    // A broker that responds slowly is asked less often.
    if (!signal.aborted && interval()) timer = setTimeout(tick, Math.max(interval() * slowdown, performance.now() - started));
  };
  const resume = () => void (interval() && !isSuspended() && run());
  const subscriptions = [revision.subscribe(run), refreshInterval.subscribe(resume)];
  document.addEventListener("visibilitychange", resume);
  void run();
  return () => {
    cancel();
    subscriptions.forEach((unsubscribe) => unsubscribe());
    document.removeEventListener("visibilitychange", resume);
  };
}

/**
 * @template T
 * @param {(signal: AbortSignal) => Promise<T>} load @param {unknown[]} inputs @param {PollOptions} [options]
 * @returns {Result<T>}
 */
export function usePoll(load, inputs, { every = DEFAULT_REFRESH_MS, keep = false } = {}) {
  const key = useMemo(() => ({}), inputs);
  const [state, setState] = useState(/** @type {{key?: object, data?: T, error?: ApiError}} */ ({}));
  const [attempt, setAttempt] = useState(0);
  const latest = useRef(load);
  latest.current = load;
  /** @param {AbortSignal} signal */
  const update = async (signal) => {
    try {
      const data = await latest.current(signal);
      if (!signal.aborted) setState({ key, data });
    } catch (thrown) {
      const error = ApiError.from(thrown);
      const isTemporary = error.status === 0 || error.status >= 429;
      if (!signal.aborted) setState((old) => ({ key, error, data: isTemporary && old.key === key ? old.data : undefined }));
      return error;
    }
  };
  useLayoutEffect(() => startPolling(update, every), [key, every, attempt]);
  const loading = state.key !== key;
  return {
    data: loading && !keep ? undefined : state.data,
    error: loading ? undefined : state.error,
    loading,
    reload: () => setAttempt((count) => count + 1),
  };
}

/** @param {string | null | undefined} url @param {import("./router.js").Query} [query] @param {PollOptions} [options] @returns {Result<any>} */
export function useApi(url, query, options) {
  const full = url && withQuery(url, query);
  /** @param {AbortSignal} signal */
  const load = async (signal) => ({ url, json: full ? await request("GET", full, { signal }) : undefined });
  const { data, ...rest } = usePoll(load, [full], full ? options : { every: 0 });
  // Data is kept only across changes of the query, because another route has another shape.
  return { ...rest, data: data?.url === url ? data?.json : undefined };
}

/**
 * Renders its child function with the data, or else the reason why there is none.
 * @template T
 * @param {{result: Result<T>, children: (data: T) => import("./core.js").Content}} props
 */
export function Loaded({ result: { data, error, reload }, children }) {
  const hasBanner = useStore(outage) !== null || error?.status === 0;
  const retry = html`<${Button} small onClick=${reload}>Try again<//>`;
  if (data === undefined) return error ? html`<${Failure} error=${error} actions=${retry} />` : html`<${Spinner} />`;
  return html`${error && !hasBanner && html`<${Notice} tone="warn" title="This may be out of date" actions=${retry}>${error.message}<//>`}
    ${children(data)}`;
}
