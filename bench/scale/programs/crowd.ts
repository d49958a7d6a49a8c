/**
 * `bun crowd.ts SERVER TOKEN NETWORK_ID NODES ENDPOINTS`: joins the cluster as many nodes, each with that many endpoints of the
 * network, without kernel objects. Prints `crowded` at the end.
 */
import { VERSION } from "../../../src/base/version.ts"
import { systemClock } from "../../../src/linux/runtime/system-clock.ts"
import type { JoinAnswer } from "../../../src/cluster/cluster.ts"
import { remoteCluster } from "../../../src/cluster/rpc/remote-cluster.ts"
import { createKeyAndRequest } from "../../../src/transport/tls/certificates.ts"
import { requestJoin } from "../../../src/transport/tls/request-join.ts"
import { connectTls } from "../../../src/transport/tls/connect-tls.ts"

const NODES_AT_ONCE = 4
const [server = "", token = "", networkId = "", nodes = "", endpoints = ""] = process.argv.slice(2)

/** Joins one node; its VTEP address does not exist. */
async function join(place: number): Promise<void> {
  const name = `crowd${place}`
  const key = await createKeyAndRequest({ nodeId: place.toString(16).padStart(64, "0"), name })
  const address = `192.168.${100 + (place >> 7)}.${1 + (place & 127)}`
  const facts = { version: VERSION, underlayMtu: 1500, bootId: "crowd" }
  const request = { csrPem: key.csrPem, name, address, role: "client", ...facts }
  const answer = (await requestJoin({ servers: [server], token, request: async () => request })) as JoinAnswer
  const { clusterId, recoveryEpoch } = answer
  const credentials = { cert: answer.certPem, key: key.keyPem, ca: answer.caPem }
  const connection = await connectTls({ address: server, expect: { clusterId, recoveryEpoch }, credentials })
  const cluster = remoteCluster({ connection: () => connection, clock: systemClock })
  const none = { ip: null, mac: null, netns: null, netnsId: null, egress: null }
  await cluster.createEndpoints(
    Array.from({ length: Number(endpoints) }, (_, n) => {
      const workload = `${name}-${n}`
      return { networkId, nodeId: answer.node.id, workload, name: workload, ifname: "eth0", origin: "attach", ...none }
    }),
  )
  connection.close()
}

for (let first = 0; first < Number(nodes); first += NODES_AT_ONCE) {
  const places = Array.from({ length: Math.min(NODES_AT_ONCE, Number(nodes) - first) }, (_, offset) => first + offset)
  await Promise.all(places.map(join))
}
process.stdout.write("crowded\n")
