// Loads the pages of one query. Each request is bounded, so a search is a series of requests that can stop anywhere.
import { ApiError, request, Store } from "../ui/index.js";

/**
 * @import { Message } from "./message.js"
 * @typedef {{items: Message[], cursor: string | null, tail: string | null, ordered: boolean, offsets: number, remaining: number,
 *   held_back: number, incomplete: number, scanned: {records: number, bytes: number}, unavailable: string[], unreadable: string[],
 *   partitions: {first: number, last: number, total: number}}} Page
 */

const PAGE_SIZE = 50;
const ROWS_MAX = 1000;
const LIVE_ROWS_MAX = 200;
/** A search pauses after this much, so that a forgotten tab does not read a whole topic. */
const RUN_BYTES_MAX = 2 ** 30;
const RUN_REQUESTS_MAX = 500;
const TAIL_INTERVAL_MS = 1000;
const PAUSE_MIN_MS = 50;

const START = {
  rows: /** @type {Message[]} */ ([]),
  first: /** @type {Page | null} */ (null),
  last: /** @type {Page | null} */ (null),
  error: /** @type {ApiError | null} */ (null),
  unreadable: /** @type {string[]} */ ([]),
  isRunning: true,
  isPaused: false,
  isOrdered: true,
  found: 0,
  records: 0,
  bytes: 0,
  incomplete: 0,
  skipped: 0,
};
/** @typedef {typeof START} FeedState */

/** @param {number} ms @param {AbortSignal} signal */
async function sleep(ms, signal) {
  await new Promise((resolve) => setTimeout(resolve, ms));
  signal.throwIfAborted();
}

/** Rows must not move while the user reads or resends one. */
const isReading = () => document.hidden || document.querySelector("dialog[open], tr.details") !== null;

export class Feed {
  state = new Store(START);
  #controller = new AbortController();

  /** @param {string} url @param {object} query */
  constructor(url, query) {
    this.url = url;
    this.query = query;
  }

  stop() {
    this.#controller.abort();
    this.#update({ isRunning: false });
  }

  /** Appends up to one page of rows. */
  more() {
    void this.#run(async (signal) => {
      const before = this.state.value;
      for (let requests = 0; requests < RUN_REQUESTS_MAX; requests++) {
        const [{ last, rows, found }, started] = [this.state.value, performance.now()];
        const limit = before.found + PAGE_SIZE - found;
        const page = await this.#load({ cursor: last?.cursor, limit }, signal);
        this.#update({ rows: [...rows, ...page.items].slice(-ROWS_MAX) });
        if (!page.remaining || page.items.length === limit || this.state.value.bytes - before.bytes >= RUN_BYTES_MAX) return;
        // The broker gets as much time for its clients as the request took. No progress suggests a quota.
        await sleep(Math.max(page.cursor === last?.cursor ? TAIL_INTERVAL_MS : PAUSE_MIN_MS, performance.now() - started), signal);
      }
    });
  }

  /** Prepends new rows until it is stopped, and retries while the broker is unavailable. */
  follow() {
    void this.#run(async (signal) => {
      // A burst is shown in full. Lasting traffic gets one page every two seconds, to limit the effect on the latency of clients.
      let allowance = LIVE_ROWS_MAX;
      for (;;) {
        allowance = Math.min(allowance + PAGE_SIZE, LIVE_ROWS_MAX);
        const { last, rows, skipped } = this.state.value;
        const isPaused = last !== null && isReading();
        this.#update({ isPaused });
        let scanned = 0;
        try {
          const page = isPaused ? null : await this.#load({ cursor: last?.tail, limit: last ? allowance : PAGE_SIZE }, signal);
          // A search costs as much as it reads, however few records match.
          scanned = page?.scanned.records ?? 0;
          allowance -= page?.items.length ?? 0;
          if (page) this.#update({ rows: [...page.items, ...rows].slice(0, LIVE_ROWS_MAX), skipped: last ? skipped + Number(page.remaining) : 0 });
        } catch (error) {
          if (!(error instanceof ApiError) || (error.status > 0 && error.status < 429)) throw error;
          this.#update({ error });
        }
        await sleep(TAIL_INTERVAL_MS * (1 + Math.min(scanned / PAGE_SIZE, 1)), signal);
      }
    });
  }

  /** @param {Partial<FeedState>} changes */
  #update(changes) {
    this.state.set({ ...this.state.value, ...changes });
  }

  /** @param {(signal: AbortSignal) => Promise<void>} task */
  async #run(task) {
    this.#controller.abort();
    const { signal } = (this.#controller = new AbortController());
    this.#update({ isRunning: true, error: null });
    const error = await task(signal).then(() => null, ApiError.from);
    if (!signal.aborted) this.#update({ isRunning: false, error });
  }

  /** @param {{cursor?: string | null, limit: number}} paging @param {AbortSignal} signal */
  async #load(paging, signal) {
    /** @type {Page} */
    const page = await request("POST", this.url, { body: { ...this.query, ...paging }, signal });
    signal.throwIfAborted();
    const old = this.state.value;
    this.#update({
      first: old.first ?? page,
      last: page,
      error: null,
      unreadable: [...new Set([...old.unreadable, ...page.unreadable])].slice(0, PAGE_SIZE),
      isOrdered: old.isOrdered && page.ordered,
      found: old.found + page.items.length,
      records: old.records + page.scanned.records,
      bytes: old.bytes + page.scanned.bytes,
      incomplete: old.incomplete + page.incomplete,
    });
    return page;
  }
}
