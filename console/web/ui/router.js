// The page's address: building it, matching it and changing it without a page load.
import { useMemo } from "../vendor/hooks.js";
import { PATH_PREFIX, Store, useStore, withPrefix } from "./core.js";

/** @typedef {Record<string, string | number | bigint | boolean | null | undefined>} Query */

/** @param {string} url */
const withoutPrefix = (url) => (`${url}/`.startsWith(`${PATH_PREFIX}/`) ? url.slice(PATH_PREFIX.length) : url);
const currentAddress = () => Object.assign(new URL(location.href), { pathname: withoutPrefix(location.pathname) || "/" });

/** The page's address without the path prefix. */
export const address = new Store(currentAddress());

// Browsers remove the segments "." and "..", even if they are escaped. These and the empty name get a leading tilde.
const NEEDS_TILDE = /^~*\.{0,2}$/;

/** @param {string} name */
const encodeSegment = (name) => (NEEDS_TILDE.test(name) ? `~${name}` : encodeURIComponent(name));

/** @param {string} segment */
function decodeSegment(segment) {
  try {
    return NEEDS_TILDE.test(segment) ? segment.slice(1) : decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

/** A template tag that makes each value one path segment. @param {TemplateStringsArray} parts @param {unknown[]} names */
export const path = (parts, ...names) => String.raw(parts, ...names.map((name) => encodeSegment(String(name))));

/** Sets query parameters, and removes those whose value is empty. @param {string} url @param {Query} [query] */
export function withQuery(url, query = {}) {
  const [base, ...rest] = url.split("?");
  const parameters = new URLSearchParams(rest.join("?"));
  for (const [key, value] of Object.entries(query)) {
    if (value == null || value === "") parameters.delete(key);
    else parameters.set(key, String(value));
  }
  return parameters.size ? `${base}?${parameters}` : base;
}

/** The parameters of a pattern such as "/topics/:name", or null. @param {string} pattern @param {string} pathname */
export function matchRoute(pattern, pathname) {
  const [wanted, found] = [pattern, pathname].map((text) => text.split("/").filter(Boolean));
  if (wanted.length !== found.length || wanted.some((part, at) => part[0] !== ":" && part !== found[at])) return null;
  return Object.fromEntries(wanted.flatMap((part, at) => (part[0] === ":" ? [[part.slice(1), decodeSegment(found[at])]] : [])));
}

/** @param {string} url @param {{replace?: boolean, keepScroll?: boolean}} [options] */
export function navigate(url, { replace = false, keepScroll = false } = {}) {
  const target = new URL(withPrefix(url), location.href);
  if (target.href === location.href) return;
  const isNewPage = target.pathname !== location.pathname;
  history[replace ? "replaceState" : "pushState"](null, "", target);
  address.set(currentAddress());
  if (isNewPage && !keepScroll) scrollTo(0, 0);
}

/** @param {Query} changes */
const setQuery = (changes) => navigate(withQuery(address.value.pathname + location.search, changes), { replace: true });

/** @returns {[Record<string, string>, (changes: Query) => void]} */
export function useQuery() {
  const { search } = useStore(address);
  return [useMemo(() => Object.fromEntries(new URLSearchParams(search)), [search]), setQuery];
}

/** Handles the Back button, and clicks on links to screens. */
export function startRouter() {
  addEventListener("popstate", () => address.set(currentAddress()));
  addEventListener("click", (event) => {
    const link = event.target instanceof Element ? event.target.closest("a") : null;
    const href = withoutPrefix(link?.getAttribute("href") ?? "");
    const isModified = event.ctrlKey || event.metaKey || event.shiftKey || event.altKey || event.defaultPrevented;
    if (isModified || link?.matches("[target], [download]") || !/^(\?|\/(?!\/|api\/|auth\/|assets\/))/.test(href)) return;
    event.preventDefault();
    navigate(href, { keepScroll: link?.matches(".tabs a") });
  });
}
