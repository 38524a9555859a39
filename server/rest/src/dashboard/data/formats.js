// The formats of a value, to show and to edit it: text, JSON and hexadecimal bytes.

import { textOf } from "./keys.js";

const BYTES_PER_LINE = 16;
const DEPTH_SHOWN_MAX = 32;
const hex = (byte) => byte.toString(16).padStart(2, "0");

function parsed(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** Indents valid JSON. It keeps the text of each token, because parsing would round numbers. */
function indented(json) {
  let depth = 0;
  const newLine = (change) => `\n${"  ".repeat(Math.min((depth += change), DEPTH_SHOWN_MAX))}`;
  return json.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[[{]\s*[\]}]|[[{\]},:]|\s+/g, (token) => {
    if (token === "[" || token === "{") return token + newLine(1);
    if (token === "]" || token === "}") return newLine(-1) + token;
    if (token === ",") return token + newLine(0);
    return token === ":" ? ": " : token.trim();
  });
}

/** Removes the spaces and line breaks between the tokens of valid JSON. */
function compact(json) {
  return json.replace(/("[^"\\]*(?:\\.[^"\\]*)*")|\s+/g, "$1");
}

/** Returns whether a value has line ends, and all of them are CRLF. */
function hasCrlf(bytes) {
  const isPaired = (byte, at) => (byte !== 13 || bytes[at + 1] === 10) && (byte !== 10 || bytes[at - 1] === 13);
  return bytes.includes(13) && bytes.every(isPaired);
}

/** Formats a hex dump: the offset, the bytes, and the printable characters. */
export function dump(bytes, perLine = BYTES_PER_LINE) {
  const lines = [];
  for (let offset = 0; offset < bytes.length; offset += perLine) {
    const line = Array.from(bytes.subarray(offset, offset + perLine));
    const characters = line.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : "·")).join("");
    lines.push(
      `${offset.toString(16).padStart(6, "0")}  ${line
        .map(hex)
        .join(" ")
        .padEnd(3 * perLine - 1)}  ${characters}`,
    );
  }
  return lines.join("\n");
}

/**
 * `show` and `edit` convert bytes to text, or return null if the format does not fit. `read`
 * converts edited text to bytes, or throws an error that says what is wrong. It also gets the bytes
 * before the edit, if there were any.
 */
export const FORMATS = {
  text: {
    label: "Text",
    show: textOf,
    // A text field has only one kind of line end, so it cannot keep a mix of them.
    edit: (bytes) => (bytes.includes(13) && !hasCrlf(bytes) ? null : textOf(bytes)),
    read: (text, before) => new TextEncoder().encode(before && hasCrlf(before) ? text.replace(/\r?\n/g, "\r\n") : text),
  },
  json: {
    label: "JSON",
    show(bytes) {
      const text = textOf(bytes);
      const value = text === null ? undefined : parsed(text);
      return value === undefined || typeof value === "number" ? null : indented(text);
    },
    edit(bytes) {
      return FORMATS.json.show(bytes);
    },
    read(text, before) {
      try {
        JSON.parse(text);
      } catch (error) {
        throw new Error(`This is no JSON: ${error.message}`);
      }
      if (before && text === FORMATS.json.edit(before)) return before;
      // A value of one line was indented only for the user.
      return FORMATS.text.read(before && !before.includes(10) ? compact(text) : text, before);
    },
  },
  hex: {
    label: "Hex",
    show: dump,
    edit: (bytes) => Array.from(bytes, hex).join(" "),
    read(text) {
      const digits = text.replace(/\s/g, "");
      if (!/^([0-9a-f]{2})*$/i.test(digits))
        throw new Error("Write two hexadecimal digits for each byte, such as 0a ff.");
      return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
    },
  },
};

/** Returns the most readable format for a value. */
export function bestFormat(bytes) {
  const json = FORMATS.json.show(bytes);
  if (json !== null && /^[[{]/.test(json)) return "json";
  const text = textOf(bytes);
  return text === null || /[\u0000-\u0008\u000e-\u001f]/.test(text) ? "hex" : "text";
}
