/** The cluster of the benchmarks of capture, trace and page: `web` on n1 and `db` on n2, both on `red`. */
import { type TestNode, withCluster } from "../../test/support/cluster.ts"
import { clientOf } from "../nodes.ts"

export const DB_IP = "10.65.10.3"
export const DB_PORT = "veth3"

export function withTwoHosts<T>(use: (one: TestNode, two: TestNode) => Promise<T>): Promise<T> {
  return withCluster({ nodes: ["n1", "n2"], fallback: false }, async (cluster) => {
    const one = cluster.node("n1")
    const two = cluster.node("n2")
    await clientOf(one).create("networks", { name: "red", subnets: [{ subnet: "10.65.10.0/24" }] })
    await clientOf(one).run({ networks: ["red"], name: "web", detach: true })
    await clientOf(two).run({ networks: ["red"], name: "db", ip: DB_IP, detach: true })
    return use(one, two)
  })
}
