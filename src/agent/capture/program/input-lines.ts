/** JSON lines on a descriptor that the caller polls. */
import { readSync } from "node:fs"
import { pollReadable } from "../../../linux/libc.ts"

const READ_BYTES = 1_048_576

export class InputLines {
  readonly fd: number
  readonly #buffer = Buffer.alloc(READ_BYTES)
  readonly #decoder = new TextDecoder()
  #rest = ""

  constructor(fd: number) {
    this.fd = fd
  }

  /** Waits for the first line, and returns it with those that came with it; none at the end of the input. */
  first(): unknown[] {
    const lines: unknown[] = []
    do pollReadable([this.fd], -1)
    while (this.read((line) => lines.push(line)) && lines.length === 0)
    return lines
  }

  /** Passes on the lines that have arrived. Returns false at the end of the input. */
  read(onLine: (line: unknown) => void): boolean {
    let length: number
    try {
      length = readSync(this.fd, this.#buffer, 0, READ_BYTES, null)
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === "EAGAIN") return true
      return false
    }
    if (length === 0) return false
    const lines = this.#decoder.decode(this.#buffer.subarray(0, length), { stream: true }).split("\n")
    lines[0] = this.#rest + lines[0]
    this.#rest = lines.pop()!
    for (const line of lines) onLine(JSON.parse(line))
    return true
  }
}
