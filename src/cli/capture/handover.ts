/**
 * Passes the output's file descriptor to the daemon's capture program over a Unix socket, so that the program writes
 * the frames directly. This is the command line's side of `model/diagnostics/capture-handover.ts`.
 */
import { rmSync } from "node:fs"
import { randomHex } from "../../base/random.ts"
import { sendDescriptor } from "../../linux/net/descriptor-passing.ts"
import { systemRandom } from "../../linux/runtime/system-clock.ts"
import { type HandoverOutcome, handoverSocket } from "../../model/diagnostics/capture-handover.ts"

export class Handover {
  readonly id = randomHex(systemRandom, 16)
  readonly #outcome = Promise.withResolvers<string>()
  #program: Bun.Socket | null = null
  #failure: unknown = null
  #stopListening = () => {}

  /**
   * Listens for the capture program on a socket in `runDir`. `open` is called when the capture program connects. If
   * `runDir` is null, not writable or not the daemon's, the program never connects and the frames arrive in the HTTP
   * response.
   */
  constructor(runDir: string | null, open: () => number) {
    if (runDir === null) return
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
      // Listening on the handover socket requires root. Without the socket, the frames arrive in the HTTP response.
    } finally {
      process.umask(umask)
    }
  }

  /** True if the capture program has connected. The value is final once the HTTP response has begun. */
  get isTaken(): boolean {
    return this.#program !== null
  }

  /** Requests the capture program to write its pending frames and exit. */
  requestEnd(): void {
    this.#program?.write("\n")
  }

  /**
   * Returns the result that the capture program reported, or null if the program never connected or was killed. Call
   * this after the HTTP response has ended. Errors: those of `open`.
   */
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
