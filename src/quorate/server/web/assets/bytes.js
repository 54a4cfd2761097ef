// Keys and values are bytes, and travel in Base64. They are shown and typed as UTF-8, with \xNN for
// every byte that is not a visible character, and \\ for a backslash.

const UTF8 = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -[\]-~]/g;
const INVISIBLE = /[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\ufffd]/u;
// Ordinary after a letter or an emoji: joiners, direction marks, variation selectors and a flag's tags.
const MODIFIER = /[\u200b-\u200f\p{Variation_Selector}\u{e0020}-\u{e007f}]/u;
const KEYCAP = "\xef\xb8\x8f\xe2\x83\xa3"; // follows a digit
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** Converts Base64 to display text. With `keepsLines`, line breaks and tabs are not escaped. */
export function toText(base64, keepsLines = false) {
  let textEnd = -1; // where the last character ends that is shown, but is not ASCII
  return atob(base64).replace(UTF8, (found, start, all) => {
    if (found === "\\") return "\\\\";
    if (keepsLines && "\n\t".includes(found)) return found;
    const bytes = [...found].map((byte) => byte.charCodeAt(0));
    const character = decoder.decode(Uint8Array.from(bytes));
    const isInText = start === textEnd || all.startsWith(KEYCAP, start);
    const isSpace = character === "\u3000" || (/\p{Zs}/u.test(character) && (isInText || keepsLines));
    if (!INVISIBLE.test(character) || isSpace || (isInText && MODIFIER.test(character))) {
      textEnd = start + found.length;
      return character;
    }
    return bytes.map((byte) => `\\x${byte.toString(16).padStart(2, "0")}`).join("");
  });
}

/** Encodes text as UTF-8, and returns a string with one character per byte. */
export const utf8 = (text) =>
  Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

/** Converts text, which may contain escapes, to Base64. */
export const fromText = (text) =>
  btoa(utf8(text).replace(/\\\\|\\x([0-9a-f]{2})/gi, (_, hex) =>
    hex ? String.fromCharCode(parseInt(hex, 16)) : "\\",
  ));
