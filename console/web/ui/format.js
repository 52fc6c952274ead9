// Numbers and times as text. Integers beyond 2^53 come from the API as strings. A missing value is a dash.

/** @typedef {number | bigint | string | null | undefined} Numeric */

const WHOLE = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });

/** @param {(value: number) => string} render @returns {(value: Numeric) => string} */
const ifKnown = (render) => (value) => (value == null || !Number.isFinite(Number(value)) ? "–" : render(Number(value)));

/** @param {number} value */
const threeDigits = (value) => String(Math.abs(value) >= 100 ? Math.round(value) : Number(value.toFixed(Math.abs(value) >= 10 ? 1 : 2)));

/** @param {number} value @param {number} base @param {string[]} units @returns {string} */
const scaled = (value, base, [unit, ...larger]) =>
  Math.abs(value) < base - 0.5 || !larger.length ? threeDigits(value) + unit : scaled(value / base, base, larger);

/** Exact for all 64-bit integers. @param {Numeric} value */
export const count = (value) => (/^-?\d+$/.test(String(value)) ? WHOLE.format(BigInt(String(value))) : ifKnown(WHOLE.format)(value));
export const compact = ifKnown((value) => scaled(value, 1000, ["", "k", "M", "G", "T", "P", "E"]));
export const bytes = ifKnown((value) => scaled(value, 1024, [" B", " KiB", " MiB", " GiB", " TiB", " PiB", " EiB"]));
export const rate = ifKnown((value) => `${compact(value)}/s`);
export const byteRate = ifKnown((value) => `${bytes(value)}/s`);
export const percent = ifKnown((share) => `${Number((share * 100).toFixed(share < 0.1 ? 1 : 0))}%`);

/** @param {Numeric} value @param {string} one @param {string} [many] */
export const plural = (value, one, many = `${one}s`) => `${count(value)} ${Number(value) === 1 ? one : many}`;

/** @param {number} total in the small unit @param {number} ratio @param {string} large @param {string} small */
function twoUnits(total, ratio, large, small) {
  const rounded = Math.round(total);
  return `${count(Math.floor(rounded / ratio))} ${large}${rounded % ratio ? ` ${rounded % ratio} ${small}` : ""}`;
}

/** Takes milliseconds. @type {(ms: Numeric) => string} */
export const duration = ifKnown((ms) => {
  if (ms <= 0) return ms ? `-${duration(-ms)}` : "0 s";
  if (ms < 60_000) return scaled(ms * 1000, 1000, [" µs", " ms", " s"]);
  if (ms < 3_600_000) return twoUnits(ms / 1000, 60, "min", "s");
  return ms < 86_400_000 ? twoUnits(ms / 60_000, 60, "h", "min") : twoUnits(ms / 3_600_000, 24, "d", "h");
});

/** In the browser's time zone. A timestamp that is no valid date stays a number. */
export const time = ifKnown((ms) => {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return local.toJSON()?.slice(0, -5).replace("T", " ") ?? String(ms);
});

export const ago = ifKnown((ms) => {
  const seconds = Math.round((Date.now() - ms) / 1000);
  if (Math.abs(seconds) < 2) return "just now";
  return seconds > 0 ? `${duration(seconds * 1000)} ago` : `in ${duration(-seconds * 1000)}`;
});
