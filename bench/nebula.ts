/** A mesh of nebula from Debian, the reference for an overlay that is idle. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import type { TestCluster, TestNode } from "../test/support/cluster.ts"
import { until } from "../test/support/wait.ts"
import { versioned } from "./versions.ts"

const PORT = 4242
const ANY = [{ port: "any", proto: "any", host: "any" }]

const meshAddress = (index: number) => `10.77.0.${index + 1}`

export const nebulaName = () => versioned("nebula", ["nebula", "-version"])

/**
 * Starts nebula with its default settings as the daemon of each node, with the first one as the lighthouse. Resolves when
 * every pair has a tunnel.
 */
export async function startNebula({ nodes, scratch }: TestCluster): Promise<void> {
  const [lighthouse] = nodes as [TestNode]
  const path = (name: string) => join(scratch, name)
  lighthouse.machine.sh(`cd ${scratch}; nebula-cert ca -name bench`)
  for (const [index, node] of nodes.entries()) {
    node.machine.sh(`cd ${scratch}; nebula-cert sign -name ${node.name} -ip ${meshAddress(index)}/24`)
    const config = {
      pki: { ca: path("ca.crt"), cert: path(`${node.name}.crt`), key: path(`${node.name}.key`) },
      static_host_map: { [meshAddress(0)]: [`${lighthouse.address}:${PORT}`] },
      lighthouse: index === 0 ? { am_lighthouse: true } : { hosts: [meshAddress(0)] },
      listen: { port: PORT },
      firewall: { inbound: ANY, outbound: ANY },
    }
    writeFileSync(path(`${node.name}.yml`), JSON.stringify(config))
    node.daemon = node.machine.start(["nebula", "-config", path(`${node.name}.yml`)])
  }
  for (const [index, { machine, name }] of nodes.entries())
    for (let other = 0; other < index; other++)
      await until(
        () => machine.try(`ping -c1 -W1 ${meshAddress(other)}`).status === 0,
        `nebula on ${name} has a tunnel`,
      )
}
