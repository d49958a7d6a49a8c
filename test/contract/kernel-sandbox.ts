/** For a test file that treats the runner's sandbox itself as a host. */
import { beforeAll } from "bun:test"
import { ensureNamespaceDirectory } from "../../src/linux/namespaces.ts"
import { describeAsRoot } from "../support/needs.ts"
import { run } from "../support/netns.ts"

const UPLINK = [
  "ip link add up0 type veth peer up1",
  "ip link set up0 up",
  "ip link set up1 up",
  "ip addr add 192.168.1.51/24 dev up0",
]

/** Declares the tests of `body`, and gives the sandbox an uplink before they run. */
export function onTheRealKernel(body: () => void): void {
  describeAsRoot("on the real kernel", () => {
    beforeAll(() => {
      for (const command of UPLINK) run(command)
      ensureNamespaceDirectory("/run/netns")
    })
    body()
  })
}
