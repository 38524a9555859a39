// Keys and values are bytes. In links and queries they are percent-encoded. The encoding is unique,
// so encoded keys can be compared and split.

const utf8 = new TextEncoder();
const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
/** Control characters, line separators, and the characters that change the direction of text. */
const CONTROL = /[\u0000-\u001f\u007f-\u009f\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;

/** Returns the bytes of a key or value in a reply, which is text or an object with base64. */
export function bytesOf(data) {
  return typeof data === "string"
    ? utf8.encode(data)
    : (Uint8Array.fromBase64?.(data.base64) ?? Uint8Array.from(atob(data.base64), (one) => one.charCodeAt(0)));
}

/** Converts bytes to the object with base64, for a request. */
export function toJson(bytes) {
  let text = "";
  for (const byte of bytes) text += String.fromCharCode(byte);
  return { base64: btoa(text) };
}

const hex = (byte) => byte.toString(16).padStart(2, "0");

export function encode(bytes) {
  return Array.from(bytes, (byte) => {
    const character = String.fromCharCode(byte);
    return /[A-Za-z0-9._~-]/.test(character) ? character : `%${hex(byte).toUpperCase()}`;
  }).join("");
}

export function encodeText(text) {
  return encode(utf8.encode(text));
}

export function decode(encoded) {
  return Uint8Array.from(encoded.match(/%..|[^%]/g) ?? [], (one) =>
    one.length === 3 ? parseInt(one.slice(1), 16) : one.charCodeAt(0),
  );
}

/** Decodes UTF-8. Returns null if the bytes are not text. */
export function textOf(bytes) {
  try {
    return strict.decode(bytes);
  } catch {
    return null;
  }
}

/** Formats an encoded key for people. Control characters are escaped, such as `\x00`. */
export function printable(encoded) {
  const bytes = decode(encoded);
  const escape = (character) => {
    const code = character.charCodeAt(0);
    return code > 0xff ? `\\u${hex(code)}` : `\\x${hex(code)}`;
  };
  const text = textOf(bytes);
  if (text !== null) return text.replace(CONTROL, escape);
  return Array.from(bytes, (byte) => (byte > 32 && byte < 127 ? String.fromCharCode(byte) : `\\x${hex(byte)}`)).join(
    "",
  );
}

/** Returns the first key after all keys with this prefix, or null if there is none. */
export function afterPrefix(prefix) {
  const bytes = Array.from(decode(prefix));
  while (bytes.at(-1) === 255) bytes.pop();
  if (bytes.length === 0) return null;
  bytes.push(bytes.pop() + 1);
  return encode(bytes);
}
