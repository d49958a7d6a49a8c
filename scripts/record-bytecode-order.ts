/** `make bytecode-order`: records which functions a restarted server with Docker uses. `compile.ts` reads the result. */
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { startDockerLab } from "../test/support/docker-lab.ts"
import { BYTECODE_ORDER } from "./compile.ts"

/** Long enough for the daemon's periodic work. */
const IDLE_MS = 65_000
/** These kinds of lines are six sevenths of a profile, and a daemon has the same resident memory without them. */
const NEEDLESS_LINES = /^[KS] .*\n/gm

const { cluster, one, two, close } = await startDockerLab()
try {
  const profile = join(cluster.scratch, "profile")
  const server = one.node
  await server.stop()
  await server.resume({ env: { BUN_BYTECODE_ORDER_OUT: `${profile}.%p` } })
  const pid = server.machine.read("/run/ovl/ovl.pid").trim()
  server.ovl("network create shop")
  for (const host of [one, two]) {
    await host.hasNetwork("shop")
    host.run(`web-${host.node.name}`, "--network shop")
    await host.endpoint(`web-${host.node.name}`)
  }
  server.ovl(`run --network shop -- ping -c1 -W10 web-${two.node.name}`)
  await Bun.sleep(IDLE_MS)
  server.status()
  // The runtime writes the profile when the process ends.
  await server.stop()
  writeFileSync(BYTECODE_ORDER, readFileSync(`${profile}.${pid}`, "utf8").replace(NEEDLESS_LINES, ""))
} finally {
  await close()
}
