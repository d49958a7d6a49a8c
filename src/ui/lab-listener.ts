/**
 * The page of a lab, on a loopback port of the machine that the lab runs on. A daemon of the lab listens there itself, so
 * there is no further process to start or to remove. In a lab without root, the keeper forwards the port.
 */
import * as z from "zod"
import { type ApiListener, listenForwarded, listenTcp } from "../api/http-listeners.ts"
import type { Application } from "../api/request-context.ts"
import { asOvlError } from "../base/errors.ts"
import { withNamespace } from "../linux/namespaces.ts"
import { PAGE_PORTS } from "../lab/limits.ts"

export const labPageSchema = z.strictObject({
  /** The pid of a process in the network namespace of the machine that runs the lab. */
  pid: z.int().positive(),
  /** The words before the host's name in a command line, such as `ovl lab exec`. */
  exec: z.string().max(1_024),
})

export class LabListener {
  /** The command prefix that `open` was given, such as `ovl lab exec`. Null outside of a lab. */
  exec: string | null = null
  #listener: Promise<ApiListener> | null = null

  constructor(private readonly app: Application) {}

  /** Starts to listen, unless it already does, and returns the page's URL. Throws the errors of `listenTcp`. */
  async open({ pid, exec }: z.infer<typeof labPageSchema>): Promise<string> {
    this.exec = exec
    this.#listener ??= this.#start(pid).catch((error) => {
      this.#listener = null
      throw error
    })
    return `http://${(await this.#listener).address}`
  }

  async close(): Promise<void> {
    const listener = await this.#listener?.catch(() => null)
    await listener?.close()
  }

  async #start(pid: number): Promise<ApiListener> {
    const { isUserLab } = await import("../lab/user/keeper-record.ts")
    if (!isUserLab()) return withNamespace(`/proc/${pid}/ns/net`, () => this.#listen(PAGE_PORTS))
    const { forwardPage, pageSocket } = await import("../lab/user/page-forwarding.ts")
    const { paths, host } = (await import("../lab/host/own-lab.ts")).ownLab()!
    const port = await forwardPage(paths.lab, host)
    return { ...listenForwarded(this.app, pageSocket(paths.lab, host)), address: `127.0.0.1:${port}` }
  }

  #listen([port = 0, ...others]: readonly number[]): ApiListener {
    try {
      // The listener requires a token even for the KV store, because all users of the machine can reach it.
      const options = { requiresToken: true, mayBeProxied: false }
      return listenTcp(this.app, { hostname: "127.0.0.1", port, loopback: true }, options)
    } catch (error) {
      if (port === 0 || asOvlError(error).code !== "port_in_use") throw error
      return this.#listen(others)
    }
  }
}
