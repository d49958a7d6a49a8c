/** Asks for a passphrase on the terminal, without showing it. */
import { OvlError } from "../../base/errors.ts"

const CTRL_C = "\x03"
const CTRL_D = "\x04"
const CTRL_U = "\x15"
const BACKSPACE = "\b"
const DELETE = "\x7f"

/** Resolves to the typed line. Errors: `interrupted` after Ctrl-C. */
export async function askPassphrase(question: string): Promise<string> {
  const { stdin, stderr } = process
  stdin.setRawMode(true)
  stderr.write(question)
  try {
    return await typedLine(stdin)
  } finally {
    stdin.setRawMode(false)
    stdin.pause()
    stderr.write("\n")
  }
}

/** Reads one line from a terminal in raw mode, with simple editing. Exported for tests. */
export function typedLine(stdin: NodeJS.ReadableStream): Promise<string> {
  const { promise, resolve, reject } = Promise.withResolvers<string>()
  let line = ""
  const take = (chunk: Buffer | string) => {
    const text = chunk.toString()
    for (const [at, character] of [...text].entries()) {
      if (character === CTRL_C) return reject(new OvlError("interrupted", "interrupted: nothing was written"))
      if (character === "\r" || character === "\n" || character === CTRL_D) {
        // Input typed ahead belongs to the next prompt.
        const rest = [...text].slice(at + 1).join("")
        stdin.off("data", take).pause()
        if (rest !== "") stdin.unshift(Buffer.from(rest))
        return resolve(line)
      }
      if (character === BACKSPACE || character === DELETE) line = [...line].slice(0, -1).join("")
      else if (character === CTRL_U) line = ""
      else line += character
    }
  }
  stdin.on("data", take)
  stdin.resume()
  return promise
}
