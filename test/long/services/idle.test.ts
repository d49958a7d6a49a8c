/** A timer that is out of step with the others wakes an idle daemon, and with it the allocator's thread. */
import { expect, setDefaultTimeout } from "bun:test"
import { IDLE_AFTER_MS } from "../../../src/daemon/idle-runtime.ts"
import { withCluster } from "../../support/cluster.ts"
import { NOT_ROOT, testUnless } from "../../support/needs.ts"
import { healthBecomes } from "../../support/service-health.ts"
import { ServicePeer } from "../../support/service-peer.ts"
import { countUsage } from "../../support/thread-usage.ts"
import { measureFor, outlast } from "../../support/wait.ts"

/** The runtime collects every second until half a minute after its collection of an idle heap. */
const SETTLE_MS = IDLE_AFTER_MS + 20_000
const COUNTED_SECONDS = 30
const WAKE_UPS_PER_SECOND_MAX = 20

// The waits alone take 80 s.
setDefaultTimeout(240_000)

testUnless(NOT_ROOT)("a server and a client with a service and recorded flows wake rarely", () =>
  withCluster({ nodes: ["s1", "c1"] }, async ({ nodes }) => {
    const server = nodes[0]!
    server.ovl("network create red --subnet 10.65.10.0/24")
    server.ovl("network update red --flows")
    for (const [at, node] of nodes.entries()) await ServicePeer.run(node, "ab"[at]!, "--network red --alias web")
    server.ovl("service create web --network red --port 80:8080")
    await healthBecomes(server, "web", "a passing, b passing")
    await outlast(SETTLE_MS)
    const used = countUsage(nodes.map(({ daemon }) => daemon!.pid!))
    await measureFor(COUNTED_SECONDS * 1_000)
    const perSecond = used().wakeUps / nodes.length / COUNTED_SECONDS
    expect(perSecond).toBeWithin(1, WAKE_UPS_PER_SECOND_MAX)
    await healthBecomes(server, "web", "a passing, b passing")
  }),
)
