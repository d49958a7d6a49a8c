/**
 * Brings the page of a user's lab to a loopback port of the machine, whose network namespace the lab's daemons cannot
 * enter. A daemon serves the page on a Unix socket, and the keeper forwards a port to it. The request and the answer are
 * one line each.
 */
import { once } from "node:events"
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net"
import { createInterface } from "node:readline"
import { OvlError } from "../../base/errors.ts"
import { PAGE_PORTS } from "../limits.ts"
import { hostMarker, listLabNames } from "../paths.ts"
import { KEEPER_DIR } from "./keeper-record.ts"

const CONTROL_SOCKET = `${KEEPER_DIR}/pages.sock`
/** Every user of the machine can connect to the port, and must not use up the keeper's descriptors. */
const CONNECTIONS_MAX = 256

/** Returns the Unix socket of a host's page. The names are hashed, because together they may not fit a socket's path. */
export function pageSocket(lab: string, host: string): string {
  return `${KEEPER_DIR}/${Bun.SHA256.hash(hostMarker(lab, host), "hex")}`
}

/** Asks the keeper to forward a port to the host's `pageSocket`, and returns the port. Errors: address_unavailable. */
export async function forwardPage(lab: string, host: string): Promise<number> {
  const control = connect(CONTROL_SOCKET)
  control.write(hostMarker(lab, host))
  const port = await firstLine(control)
  control.destroy()
  if (port === null) throw new OvlError("address_unavailable", "cannot listen on 127.0.0.1 of this machine")
  return Number(port)
}

/**
 * Answers `forwardPage` in the keeper. A port stays open as long as its lab exists, also while the daemon is down:
 * another user could otherwise listen there, and receive the token of an open page.
 */
export class PageForwarder {
  readonly #bySocket = new Map<string, { lab: string; server: Server }>()

  async start(): Promise<void> {
    const server = createServer((control) => void this.#answer(control).catch(() => control.destroy()))
    await once(server.listen(CONTROL_SOCKET), "listening")
  }

  closePortsOfRemovedLabs(): void {
    const labs = listLabNames()
    for (const [path, { lab, server }] of this.#bySocket) {
      if (labs.includes(lab)) continue
      server.close()
      this.#bySocket.delete(path)
    }
  }

  async #answer(control: Socket): Promise<void> {
    const [lab, host] = (await firstLine(control))?.split(" ") ?? []
    if (!lab || !host) return
    const path = pageSocket(lab, host)
    const server = this.#bySocket.get(path)?.server ?? (await listen(path, PAGE_PORTS))
    this.#bySocket.set(path, { lab, server })
    control.end(`${(server.address() as AddressInfo).port}\n`)
  }
}

async function listen(path: string, [port = 0, ...others]: readonly number[]): Promise<Server> {
  const server = createServer((browser) => splice(browser, connect(path)))
  server.maxConnections = CONNECTIONS_MAX
  try {
    await once(server.listen(port, "127.0.0.1"), "listening")
    // A failed accept must not end the keeper, and with it the labs.
    return server.on("error", () => {})
  } catch (error) {
    if (port === 0) throw error
    return listen(path, others)
  }
}

function splice(browser: Socket, daemon: Socket): void {
  browser.on("error", () => daemon.destroy()).on("close", () => daemon.destroy())
  daemon.on("error", () => browser.destroy())
  browser.pipe(daemon).pipe(browser)
}

/** Resolves to null if the connection ends or fails before a line has arrived. */
function firstLine(socket: Socket): Promise<string | null> {
  return new Promise((resolve) => {
    const fail = () => resolve(null)
    socket.on("error", fail).on("close", fail)
    createInterface(socket).once("line", resolve).on("error", fail)
  })
}
