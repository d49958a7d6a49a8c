/** `hold-ports.ts FIRST LAST` holds these TCP and UDP ports until its standard input closes, also those that become free later. */
import { AF_INET6, socketAddress } from "../../src/linux/net/ip-sockets.ts"
import { tryOr } from "../../src/base/errors.ts"
import { bind, openSocket, SOCK_DGRAM } from "../../src/linux/net/sockets.ts"

const SOCK_STREAM = 1
const RETRY_MS = 100
const [first, last] = process.argv.slice(2).map(Number) as [number, number]

/** A socket on the unspecified IPv6 address takes the port in both families. */
function takeFreePorts(): void {
  for (const type of [SOCK_STREAM, SOCK_DGRAM])
    for (let port = first; port <= last; port++)
      tryOr(undefined, () =>
        openSocket({ family: AF_INET6, type, protocol: 0 }, (fd) => bind(fd, socketAddress(new Uint8Array(16), port))),
      )
}

takeFreePorts()
console.log("held")
setInterval(takeFreePorts, RETRY_MS).unref()
await Bun.stdin.text()
