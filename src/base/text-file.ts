/** Decodes the files that users edit. They must be UTF-8, so that no text is silently altered. */
import { OvlError, tryOr } from "./errors.ts"

/**
 * Returns the text of a file, without its byte order mark and with `\n` line ends. `name` names the file in error
 * messages. Errors: text_undecodable (usage).
 */
export function decodeTextFile(name: string, bytes: Uint8Array): string {
  const text = tryOr(null, () => new TextDecoder("utf-8", { fatal: true }).decode(bytes))
  // UTF-16 without a byte order mark can be valid UTF-8, in which every second character is a NUL.
  if (text === null || text.includes("\0"))
    throw new OvlError("text_undecodable", `cannot read ${name}: it is not UTF-8 text`, {
      hint: "save it as UTF-8; `iconv -f UTF-16 -t UTF-8 FILE` converts a file of PowerShell, and `-f WINDOWS-1252` one of an older editor",
    })
  return text.replace(/\r\n?/g, "\n")
}
