/** `Uint8Array.prototype.toBase64` is missing before Node 25. */

/** A multiple of 3, so that only the last piece has padding. */
const PIECE_BYTES = 8190;

/** Converts in pieces, because a string for each byte takes many times the time and memory. */
export function toBase64(bytes: Uint8Array): string {
  let text = '';
  for (let at = 0; at < bytes.length; at += PIECE_BYTES) {
    const piece = bytes.subarray(at, at + PIECE_BYTES);
    text += btoa(Reflect.apply(String.fromCharCode, null, piece) as string);
  }
  return text;
}

/** @throws {DOMException} if the text isn't base64 */
export function fromBase64(text: string): Uint8Array<ArrayBuffer> {
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at += 1) bytes[at] = binary.charCodeAt(at);
  return bytes;
}
