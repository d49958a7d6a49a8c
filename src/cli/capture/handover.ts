/** The caller's side of `model/diagnostics/capture-handover.ts`. */
import { rmSync } from "node:fs"
import { randomHex } from "../../base/random.ts"
import { sendDescriptor } from "../../linux/descriptor-passing.ts"
import { systemRandom } from "../../linux/system-clock.ts"
import { type HandoverOutcome, handoverSocket } from "../../model/diagnostics/capture-handover.ts"

export class Handover {
  readonly id = randomHex(systemRandom, 16)
  readonly #outcome = Promise.withResolvers<string>()
  #program: Bun.Socket | null = null
  #failure: unknown = null
  #stopListening = () => {}

  /**
   * `open` is called when the program has connected. Without the right to listen in `runDir`, or if that is not the daemon's,
   * it never does, and the frames come in the response.
   */
  constructor(runDir: string, open: () => number) {
    const path = handoverSocket(runDir, this.id)
    let received = ""
    const umask = process.umask(0o177)
    try {
      const listener = Bun.listen({
        unix: path,
        socket: {
          open: (program) => this.#send(program, open),
          data: (_, bytes) => {
            received += bytes.toString()
          },
          close: () => this.#outcome.resolve(received),
        },
      })
      this.#stopListening = () => {
        listener.stop()
        rmSync(path, { force: true })
      }
    } catch {
      // Not root.
    } finally {
      process.umask(umask)
    }
  }

  /** Settled when the response has begun. */
  get isTaken(): boolean {
    return this.#program !== null
  }

  /** The program ends when it has written the frames up to now. */
  requestEnd(): void {
    this.#program?.write("\n")
  }

  /** Call after the response has ended. Null without a handover, or if the program was killed. Errors: those of `open`. */
  async outcome(): Promise<HandoverOutcome | null> {
    if (this.#failure) throw this.#failure
    return this.isTaken ? (JSON.parse((await this.#outcome.promise) || "null") as HandoverOutcome | null) : null
  }

  close(): void {
    this.#stopListening()
    this.#program?.terminate()
  }

  #send(program: Bun.Socket, open: () => number): void {
    this.#program = program
    this.#stopListening()
    try {
      sendDescriptor((program as Bun.Socket & { fd: number }).fd, open())
    } catch (error) {
      this.#failure = error
      program.end()
    }
  }
}
