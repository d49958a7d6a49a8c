/**
 * Reads the arguments and environment of this process byte for byte. Bun replaces invalid UTF-8 with U+FFFD, but /proc
 * has the original bytes (proc(5)). `bytesFromText` recovers them from the returned strings.
 */
import { readFileSync } from "node:fs"
import { textFromBytes } from "../../base/byte-text.ts"

/** Returns the arguments with their original bytes. `decoded` is the end of `process.argv`. */
export function losslessArguments(decoded: readonly string[]): readonly string[] {
  return decoded.some(isLossy) ? zeroTerminated("/proc/self/cmdline").slice(-decoded.length) : decoded
}

export function losslessEnvironment(decoded: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  if (!Object.values(decoded).some((value) => value !== undefined && isLossy(value))) return decoded
  const pairs = zeroTerminated("/proc/self/environ").map((pair) => {
    const equals = pair.indexOf("=")
    return [pair.slice(0, equals), pair.slice(equals + 1)]
  })
  return Object.fromEntries(pairs)
}

function isLossy(text: string): boolean {
  return text.includes("\ufffd")
}

function zeroTerminated(path: string): string[] {
  const bytes = readFileSync(path)
  const texts: string[] = []
  for (let start = 0; start < bytes.length;) {
    const end = bytes.indexOf(0, start)
    texts.push(textFromBytes(bytes.subarray(start, end)))
    start = end + 1
  }
  return texts
}
