/**
 * A frame with a foreign EtherType and foreign MACs reaches every other endpoint of its network, and none of another.
 */
import { PacketSocket } from "../../../src/linux/net/packet-socket.ts"
import { ethernet } from "../../support/frames.ts"
import { SECRET } from "../../support/tunnel.ts"
import { endpointsOf, liveWorkloads } from "../model.ts"
import { awaitAnswers, PUBLIC, Tap } from "../probes.ts"
import { isPathOpen } from "../reachability.ts"
import { type Check, differences, namespaceOf } from "./check.ts"

/** For experiments (IEEE 802). */
const ETHER_TYPE = 0x88b5
const MACS = { from: "06:00:00:00:00:01", to: "06:00:00:00:00:02" }

export const framesWithoutSubnet: Check = async (site, model) => {
  using sockets = new DisposableStack()
  const round = crypto.randomUUID()
  const ends = liveWorkloads(model).flatMap((workload) =>
    endpointsOf(workload)
      .filter(({ network }) => network.subnet === null)
      .map(({ network, ifname }) => {
        const options = { namespace: namespaceOf(site, workload), device: ifname!, protocol: ETHER_TYPE }
        const socket = sockets.use(PacketSocket.open(options))
        return { workload, network, socket, name: `${workload.name}.${network.name}`, heard: [] as string[] }
      }),
  )
  if (ends.length === 0) return []
  const tap = sockets.use(new Tap(site.cluster.underlay.netns))
  for (const { socket, name, network } of ends)
    socket.send(ethernet(MACS, ETHER_TYPE, Buffer.from(` ${round} ${name} ${network.secure ? SECRET : PUBLIC}`)))

  const problemsOf = (to: (typeof ends)[number]) => {
    for (let frame = to.socket.receive(); frame !== null; frame = to.socket.receive()) {
      const [, id, sender = ""] = Buffer.from(frame.bytes).toString("latin1").split(" ")
      if (id === round) to.heard.push(sender)
    }
    const peers = ends.filter((from) => from !== to && from.network.name === to.network.name)
    const open = peers.filter((from) => isPathOpen(model, from.workload, to.workload, to.network))
    const certain = (names: string[]) => names.filter((name) => !open.some((from) => from.name === name))
    return differences("wire", `frames at ${to.name}`, certain(peers.map(({ name }) => name)), certain(to.heard))
  }
  await awaitAnswers(() => ends.flatMap(problemsOf).length === 0)
  if (tap.read().includes(SECRET))
    return [
      {
        kind: "plain frame",
        text: "a frame of a secure network without a subnet is readable on the underlay",
        isFinal: true,
      },
    ]
  return ends.flatMap(problemsOf)
}
