/** A CNI runtime whose calls are killed at random moments, and that never calls DEL. */
import { expect } from "bun:test"
import { writeFileSync } from "node:fs"
import { SeededRandom } from "./seeded-random.ts"
import type { EndpointView } from "../../src/model/endpoints/endpoint.ts"
import type { TestNode } from "./cluster.ts"
import { nextTurn, until } from "./wait.ts"
import { reboot } from "./reboot.ts"

const CLEAN_WITHIN_MS = 30_000
const ADDS_PER_ROUND = 20

/**
 * `add ID SECONDS` prints the id of a container that was attached in time. A killed call costs the container its namespace;
 * any other failure ends the script.
 */
const ADD = `add() {
  ip netns add $1
  CNI_COMMAND=ADD CNI_CONTAINERID=$1 CNI_NETNS=/run/netns/$1 CNI_IFNAME=eth0 timeout --foreground -s KILL $2 $OVL </run/killed.json >&2
  case $? in 0) echo $1 ;; 124 | 137) ip netns del $1 ;; *) exit 1 ;; esac
}`

/** Asserts that exactly the running containers are left, and none after a reboot. `node` has no other endpoints. */
export async function expectNoLeaks(node: TestNode, count: number): Promise<void> {
  node.ovl("network create killed --subnet 10.66.0.0/20")
  writeFileSync(
    node.machine.file("/run/killed.json"),
    JSON.stringify({ cniVersion: "1.1.0", name: "killed", type: "ovl" }),
  )
  const add = (lines: string[]) =>
    node.machine
      .sh([ADD, ...lines].join("\n"), { env: { OVL: node.program.join(" ") }, timeoutMs: 120_000 })
      .match(/\S+/g) ?? []
  const random = new SeededRandom(count)
  const running: string[] = []
  let killed = 0
  for (let first = 0; first < count; first += ADDS_PER_ROUND) {
    // Lets this process read the daemons' logs: a daemon blocks when its pipe is full.
    await nextTurn()
    // The moments are spread over the time that a call takes under the present load.
    const start = performance.now()
    running.push(...add([`add whole${first} 60`]))
    const seconds = (performance.now() - start) / 1_000
    const moment = (at: number) => 0.001 + (seconds * at * random.between(0.8, 1.2)) / ADDS_PER_ROUND
    const attached = add(
      Array.from({ length: ADDS_PER_ROUND }, (_, at) => `add k${first + at} ${moment(at).toFixed(4)}`),
    )
    killed += ADDS_PER_ROUND - attached.length
    node.machine.sh(
      attached
        .slice(1)
        .map((id) => `ip netns del ${id}`)
        .join("\n"),
    )
    running.push(...attached.slice(0, 1))
  }
  console.log(`${count} adds: ${killed} killed, ${running.length} containers run`)
  expect(killed).toBeGreaterThan(0)
  await expectOnly(node, running)
  node.machine.sh(`for id in ${running.join(" ")}; do ip netns exec $id ping -c1 -W5 10.66.0.1 || exit; done`)
  await reboot(node)
  await node.resume()
  await expectOnly(node, [])
}

async function expectOnly(node: TestNode, ids: readonly string[]): Promise<void> {
  const count = (command: string) => Number(node.machine.sh(`${command} 2>/dev/null | wc -l`))
  const found = () => ({
    endpoints: node
      .get<EndpointView[]>("endpoints?network=killed")
      .map(({ owner }) => owner!.id)
      .sort(),
    overlayPorts: count(`ip -n ${node.hidden("killed")} -o link show type veth`),
    egressPorts: count("ip -o link show master ovl_gwbridge"),
  })
  const wanted = { endpoints: ids.toSorted(), overlayPorts: ids.length, egressPorts: ids.length }
  await until(
    () => Bun.deepEquals(found(), wanted),
    () => `only ${ids} are left: ${JSON.stringify(found())}`,
    CLEAN_WITHIN_MS,
  )
}
