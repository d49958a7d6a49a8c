/** Tells which frames of a workload arrive, also where no answer can return to it. */
import type { TestNode } from "./cluster.ts"
import { until } from "./wait.ts"

export type Placed = readonly [node: TestNode, workload: string]

const inside = ([node, workload]: Placed, command: string) =>
  node.machine.try(`ip netns exec ovl-${workload} ${command}`)

export function untilFailed(observer: TestNode, node: TestNode): Promise<void> {
  return until(
    () => observer.nodes().some(({ name, state }) => name === node.name && state === "failed"),
    undefined,
    40_000,
  )
}

export const answers = (from: Placed, address: string) => inside(from, `ping -n -c1 -W1 ${address}`).status === 0

/**
 * Whether an echo request of `from` reaches `to` at this address. `witness`, a workload beside `from`, must get an answer
 * afterwards, which shows that the path works and that the first request is not still on its way.
 */
export async function arrives(from: Placed, witness: string, to: Placed, address: string): Promise<boolean> {
  const [node, workload] = to
  const nft = (line: string) => node.machine.sh(`ip netns exec ovl-${workload} nft '${line}'`)
  nft("table inet seen { chain input { type filter hook input priority 0; meta length 333 counter; }; }")
  await until(() => answers([from[0], witness], address), `${witness} reaches ${address}`)
  const sent = inside(from, `ping -n -c1 -W0.1 -s 305 ${address}`)
  if (!sent.stdout.includes("1 packets transmitted")) throw new Error(`nothing was sent: ${sent.stderr}`)
  await until(() => answers([from[0], witness], address), `${witness} reaches ${address}`)
  const counted = nft("list table inet seen")
  nft("delete table inet seen")
  return !counted.includes("packets 0 ")
}
