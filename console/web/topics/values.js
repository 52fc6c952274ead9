// Values as people type them, and as the API takes them.
import { format } from "../ui/index.js";

const TIMES = new Map(Object.entries({ ms: 1, s: 1e3, m: 6e4, min: 6e4, h: 36e5, d: 864e5, w: 6048e5 }));
const SIZES = new Map(Object.entries({ b: 1, kb: 1e3, mb: 1e6, gb: 1e9, tb: 1e12, kib: 2 ** 10, mib: 2 ** 20, gib: 2 ** 30, tib: 2 ** 40 }));

/** @param {string} name */
const unitsOf = (name) => (name.endsWith(".ms") ? TIMES : name.endsWith(".bytes") ? SIZES : null);

/** Replaces a value such as 7d or 1GiB with the number that Kafka's protocol takes. @param {string} name @param {string} text */
export function withoutUnit(name, text) {
  const units = unitsOf(name);
  if (!units || /^\s*-?\d*\s*$/.test(text)) return text.trim();
  const [, number, unit] = /^(\d+)\s*([a-z]+)$/.exec(text.trim().toLowerCase()) ?? [];
  const factor = units.get(unit);
  if (!factor) throw new Error(`${name} takes a whole number, which can have a unit: ${units === TIMES ? "30s, 10min, 12h, 7d" : "512KiB, 10MB, 1GiB"}.`);
  return String(BigInt(number) * BigInt(factor));
}

/** A number of milliseconds or bytes in a larger unit, or "". @param {string} name @param {string | null} text */
export function withUnit(name, text) {
  const [units, number] = [unitsOf(name), Number(text)];
  if (units && (number >= 2 ** 63 || (number === -1 && name.includes("retention")))) return "no limit";
  return units && number >= 1000 ? (units === TIMES ? format.duration : format.bytes)(number) : "";
}

/** @param {string | undefined} text */
export const optionalNumber = (text) => (text ? Number(text) : null);

/** The console shows local times, so a typed time without a zone is local too. @param {string | undefined} typed */
export function position(typed = "") {
  const [, date, time = "00:00"] = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d[\d:.]*))?$/i.exec(typed.trim()) ?? [];
  // Date would turn February 30 into a day in March.
  const exists = date && new Date(date).toJSON()?.startsWith(date);
  return (exists && new Date(`${date}T${time}`).toJSON()) || typed.trim() || null;
}
