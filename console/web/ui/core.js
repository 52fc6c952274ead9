// Templates, and state that several components share.
import { useLayoutEffect, useState } from "../vendor/hooks.js";
import htm from "../vendor/htm.js";
import { h } from "../vendor/preact.js";

/** @typedef {import("../vendor/preact.js").ComponentChildren} Content */
/** @typedef {"ok" | "warn" | "bad" | "info"} Tone */

/** The path under which a reverse proxy publishes the console, such as "/millrace", or else empty. */
export const PATH_PREFIX = new URL("../..", import.meta.url).pathname.slice(0, -1);

/** Screens write addresses without the prefix. This adds it for the browser. @param {string} url */
export const withPrefix = (url) => (url.startsWith("/") ? PATH_PREFIX + url : url);

/** Adds the prefix to every link. @param {any} type @param {any} props @param {Content[]} children */
const element = (type, props, ...children) => h(type, type === "a" && props?.href ? { ...props, href: withPrefix(props.href) } : props, ...children);

export const html = htm.bind(element);

/** Joins the class names that are set. @param {unknown[]} names */
export const classes = (...names) => names.filter(Boolean).join(" ");

/** A value with subscribers. @template T */
export class Store {
  /** @type {Set<() => void>} */
  #listeners = new Set();

  /** @param {T} value */
  constructor(value) {
    this.value = value;
  }

  /** @param {T} value */
  set(value) {
    if (value === this.value) return;
    this.value = value;
    for (const listener of [...this.#listeners]) listener();
  }

  /** Returns a function that unsubscribes. @param {() => void} listener */
  subscribe(listener) {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }
}

/** @template T @param {Store<T>} store */
export function useStore(store) {
  const [, setSeen] = useState(store.value);
  useLayoutEffect(() => {
    setSeen(store.value);
    return store.subscribe(() => setSeen(store.value));
  }, [store]);
  return store.value;
}

/** @param {string} key @param {string} fallback */
function preference(key, fallback) {
  const store = new Store(fallback);
  try {
    store.set(localStorage.getItem(key) ?? fallback);
    store.subscribe(() => localStorage.setItem(key, store.value));
  } catch {
    // The browser blocks storage, so the choice lasts until the page closes.
  }
  return store;
}

export const DEFAULT_REFRESH_MS = 5000;
export const theme = preference("millrace.theme", "system");
/** Milliseconds between polls, or 0 to pause. */
export const refreshInterval = preference("millrace.refresh", String(DEFAULT_REFRESH_MS));

let lastId = 0;
/** An element id that is unique in the page, wherever its component is in the tree. */
export const useId = () => useState(() => `id-${++lastId}`)[0];
