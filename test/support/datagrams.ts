/** Shows with real datagrams whether a filter drops a flow between two namespaces. */
import { until } from "./wait.ts"
import type { TestHost } from "./host.ts"

const PORT = 5000

export interface Flow {
  from: TestHost
  source: string
  /** The sender's next hop: an address of the filtering host that answers pings. */
  gateway: string
  to: TestHost
  destination: string
}

/** Sends a datagram with the filter, and one after `removeFilter`, which proves the path. Throws if that one is lost. */
export async function isDropped(flow: Flow, removeFilter: () => void): Promise<boolean> {
  const { from, source, gateway, to, destination } = flow
  const arrived: string[] = []
  const data = (_socket: unknown, bytes: Buffer) => void arrived.push(bytes.toString())
  const receiver = await to.enter(() => Bun.udpSocket({ hostname: destination, port: PORT, socket: { data } }))
  const sender = await from.enter(() => Bun.udpSocket({ hostname: source }))
  try {
    sender.send("filtered", PORT, destination)
    // The answer shows that the host has handled the datagram.
    from.run(`ping -n -c1 -W10 ${gateway}`)
    removeFilter()
    sender.send("unfiltered", PORT, destination)
    await until(() => arrived.includes("unfiltered"), "the datagram without the filter arrives")
    return !arrived.includes("filtered")
  } finally {
    receiver.close()
    sender.close()
  }
}
