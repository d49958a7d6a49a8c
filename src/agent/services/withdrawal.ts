/** Before `ovl down` and `ovl leave` end a node's members, the other nodes stop sending them new connections. */
import { sleep, waitAtMost } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import type { AgentContext } from "../components.ts"
import type { MemberChecks } from "./member-checks.ts"

/** Without a server, the other nodes have asked this one twice by then. */
const WITHDRAWAL_MAX_MS = 2_750

interface Options extends Pick<AgentContext, "nodeId" | "catalog" | "clock" | "log"> {
  cluster: Pick<AgentContext["cluster"], "awaitChange">
  memberChecks: Pick<MemberChecks, "passing" | "withdraw">
}

/** Never rejects. */
export async function withdrawMembers(options: Options): Promise<void> {
  const { nodeId, catalog, memberChecks, clock, log } = options
  const hasOthers = catalog.nodes.values().some(({ id, state }) => id !== nodeId && state === "member")
  if (!hasOthers || !memberChecks.passing()?.length) return
  const deadline = clock.monotonic() + WITHDRAWAL_MAX_MS
  const isConfirmed = withdrawAndConfirm(options).catch((error) => {
    log.info("no server confirms the withdrawal of members", { why: messageOf(error) })
    return false
  })
  if (!(await waitAtMost(clock, WITHDRAWAL_MAX_MS, isConfirmed)))
    await sleep(clock, Math.max(0, deadline - clock.monotonic()))
}

async function withdrawAndConfirm({ nodeId, catalog, cluster, memberChecks }: Options): Promise<boolean> {
  const services = memberChecks.passing()!.map(({ service }) => service)
  const revision = await memberChecks.withdraw()
  // A limited node may not wait for other nodes.
  if (catalog.nodes.get(nodeId)?.tenants) return false
  const isPublished = services.some(({ publish }) => publish.length > 0)
  const networkIds = isPublished ? null : [...new Set(services.map(({ networkId }) => networkId))]
  const { lagging } = await cluster.awaitChange({ networkIds, serviceIds: [], revision, timeoutMs: WITHDRAWAL_MAX_MS })
  return lagging.length === 0
}
