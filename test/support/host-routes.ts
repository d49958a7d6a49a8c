/** Routes in a table of their own, as a VPN has them. */
import type { TestNode } from "./cluster.ts"

export const PRIVATE_RANGES = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"]
const TABLE = 52

export function addRoutes({ machine }: TestNode, ...destinations: string[]): void {
  const lines = destinations.map((dst) => `route add ${dst} dev lo table ${TABLE}`)
  machine.run(["sh", "-c", `echo '${lines.join("\n")}' | ip -batch -`])
}

export function removeRoutes(nodes: readonly TestNode[]): void {
  for (const { machine } of nodes)
    for (const family of ["-4", "-6"]) machine.try(`ip ${family} route flush table ${TABLE}`)
}
