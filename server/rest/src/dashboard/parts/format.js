// Formats numbers with their units.
//
// This does not use `Intl`, because a browser needs about 100 ms to create the first of its formats,
// and that would delay the first view.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** `12,345`. */
export function count(number) {
  return String(Math.round(number)).replace(/\B(?=(\d{3})+$)/g, ",");
}

/** Formats a number with its unit: `1 key`, `2 keys`. */
export function counted(number, one, many = `${one}s`) {
  return `${count(number)} ${number === 1 ? one : many}`;
}

/** Formats a number with about three digits. */
function short(number) {
  return number >= 100 ? count(number) : number >= 10 ? number.toFixed(1) : number.toFixed(2);
}

/** Returns a number and its unit, for callers that show them in different sizes. */
export function bytesInParts(bytes) {
  let unit = 0;
  while (bytes >= 1023.95 && unit + 1 < UNITS.length) {
    bytes /= 1024;
    unit += 1;
  }
  return [unit === 0 ? count(bytes) : bytes.toFixed(1), UNITS[unit]];
}

export function bytes(number) {
  return bytesInParts(number).join("\u00a0");
}

export function rateInParts(perSecond) {
  return [perSecond > 0 && perSecond < 10 ? perSecond.toFixed(1) : count(perSecond), "/s"];
}

export function latencyInParts(us) {
  if (us < 1000) return [count(us), "µs"];
  return us < 1e6 ? [short(us / 1e3), "ms"] : [short(us / 1e6), "s"];
}

const STEPS = [
  ["day", 86_400],
  ["h", 3_600],
  ["min", 60],
  ["s", 1],
];

/** Formats a duration with its two largest units: `2 h 5 min`. */
export function duration(ms) {
  let left = Math.max(0, Math.round(ms / 1000));
  if (left === 0) return ms > 0 ? `${Math.ceil(ms)} ms` : "0 s";
  const parts = [];
  for (const [unit, seconds] of STEPS) {
    const number = Math.floor(left / seconds);
    left %= seconds;
    if (number > 0) parts.push(`${number}\u00a0${unit === "day" && number > 1 ? "days" : unit}`);
    else if (parts.length) break;
    if (parts.length === 2) break;
  }
  return parts.join(" ");
}

const MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

const clock = (...numbers) => numbers.map((number) => String(number).padStart(2, "0")).join(":");

/** `09:05:00`. */
export function time(ms) {
  const at = new Date(ms);
  return clock(at.getHours(), at.getMinutes(), at.getSeconds());
}

/** `3 Aug 2026, 09:05`. */
export function moment(ms) {
  const at = new Date(ms);
  return `${at.getDate()} ${MONTHS[at.getMonth()]} ${at.getFullYear()}, ${clock(at.getHours(), at.getMinutes())}`;
}

/** Formats a list: `n1`, `n1 and n2`, `n1, n2 and n3`. */
export function list(words) {
  return words.length < 2 ? words.join("") : `${words.slice(0, -1).join(", ")} and ${words.at(-1)}`;
}

/** The pattern of a time to live: a number of seconds, or a number with a unit. */
export const TTL_PATTERN = "[1-9][0-9]{0,8}(ms|s|m|h|d)?";
const TTL_UNITS = { ms: 1, s: 1e3, m: 6e4, h: 3.6e6, d: 8.64e7 };

/** Parses a time to live, and returns milliseconds. Returns undefined for an empty text. */
export function milliseconds(text) {
  const [, number, unit] = /^(\d+)(ms|s|m|h|d)?$/.exec(text.trim()) ?? [];
  return number && Number(number) * TTL_UNITS[unit ?? "s"];
}
