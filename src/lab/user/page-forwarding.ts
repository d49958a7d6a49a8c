/**
 * Brings the page of a user's lab to a loopback port of the machine, whose network namespace the lab's daemons cannot
 * enter. A daemon serves the page on a Unix socket, and the keeper forwards a port to it. The request and the answer are
 * one line each, and the port stays open as long as their connection.
 */
import { once } from "node:events"
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net"
import { createInterface } from "node:readline"
import { OvlError } from "../../base/errors.ts"
import { PAGE_PORTS } from "../limits.ts"
import { KEEPER_DIR } from "./keeper-record.ts"

const CONTROL_SOCKET = `${KEEPER_DIR}/pages.sock`
/** Every user of the machine can connect to the port, and must not use up the keeper's descriptors. */
const CONNECTIONS_MAX = 256

/** Asks the keeper to forward a port to the Unix socket at `path`. Errors: address_unavailable. */
export async function forwardPage(path: string): Promise<{ port: number; close(): void }> {
  const control = connect(CONTROL_SOCKET)
  control.write(`${path}\n`)
  const port = await firstLine(control)
  if (port === null) throw new OvlError("address_unavailable", "cannot listen on 127.0.0.1 of this machine")
  return { port: Number(port), close: () => control.destroy() }
}

/** Answers `forwardPage` in the keeper, until the process ends. */
export async function servePageForwarding(): Promise<void> {
  const server = createServer((control) => void answer(control).catch(() => control.destroy()))
  await once(server.listen(CONTROL_SOCKET), "listening")
}

async function answer(control: Socket): Promise<void> {
  const closed = new Promise((resolve) => control.once("close", resolve))
  const path = await firstLine(control)
  if (path === null) return
  const server = await listen(path, PAGE_PORTS)
  control.write(`${(server.address() as AddressInfo).port}\n`)
  await closed
  server.close()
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
