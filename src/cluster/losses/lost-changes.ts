/** Keeps the nodes' reports of lost changes until an operator accepts the loss. */
import { STORE_VALUE_MAX_BYTES } from "../../base/limits.ts"
import { LOST_CHANGES_KEY } from "../../model/store/keys.ts"
import { DIFFERENCES_MAX, type LostChanges } from "../../model/store/lost-changes.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { type ClusterContext, timestamp } from "../context.ts"
import { nodeInCluster } from "../nodes/nodes.ts"
import { put, read, readVersioned, remove } from "../records.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, NO_CHANGE, RECOVERY_LOCK } from "../transactions.ts"
import { skipAllocations } from "./skip-allocations.ts"

/** The limit on stored reports of lost changes. Limited nodes may fill at most half of it. */
const REPORTS_MAX = 16
/**
 * The size limit of one report's differences as JSON. All reports together fill at most half of one value of the store.
 */
const REPORT_MAX_BYTES = STORE_VALUE_MAX_BYTES / 2 / REPORTS_MAX

export async function reportLoss(
  context: ClusterContext,
  { nodeId, ...reported }: Params<"reportLoss">,
): Promise<void> {
  const { store, transactions, log } = context
  const node = nodeInCluster(store, nodeId)
  await transactions.runExclusive(LOST_CHANGES_KEY, async () => {
    const isKnown = read<LostChanges>(store, LOST_CHANGES_KEY)?.reports.some(needsSkip)
    if (!isKnown && needsSkip({ ...reported, isLimited: node.tenants !== undefined })) await skipAllocations(context)
    const { result } = await transactions.run([RECOVERY_LOCK], () => decideReport(context, node, reported))
    if (result) log.warn("a node has seen changes that the store lacks", { node: node.name, code: "changes_lost" })
  })
}

/**
 * Whether a report makes the allocation cursors skip ahead. A limited node's report causes only the warning, and a
 * recovery has already moved the cursors itself.
 */
function needsSkip({ isLimited, isAfterRecovery }: Omit<LostChanges["reports"][number], "node">): boolean {
  return !isLimited && !isAfterRecovery
}

/**
 * Decides whether to store a node's report; the result is null if the report adds nothing. For a node that is not
 * limited, only differences that no such node has reported yet are kept.
 */
function decideReport(
  { store, clock }: ClusterContext,
  { name, tenants }: NodeRecord,
  { differences, ...cause }: Omit<Params<"reportLoss">, "nodeId">,
): Decision<true | null> {
  const { value, unchanged } = readVersioned<LostChanges>(store, LOST_CHANGES_KEY)
  const { time, reports } = value ?? { time: timestamp(clock), reports: [] }
  const isLimited = tenants !== undefined
  const comparable = reports.filter(
    (each) => (isLimited ? each.node === name : !each.isLimited) && (cause.isAfterRecovery || !each.isAfterRecovery),
  )
  const known = new Set(comparable.flatMap((each) => each.differences))
  const added = differences.filter((text) => !known.has(text))
  const others = reports.filter(({ node }) => node !== name)
  const earlier = reports.find(({ node }) => node === name)?.differences ?? []
  const hasRoom = others.length < (isLimited ? REPORTS_MAX / 2 : REPORTS_MAX)
  if (!hasRoom || (comparable.length > 0 && added.length === 0)) return NO_CHANGE
  const report = { node: name, isLimited, ...cause, differences: firstThatFit([...added, ...earlier]) }
  const changed: LostChanges = { time, reports: [...others, report] }
  return {
    compare: [unchanged],
    operations: [put(LOST_CHANGES_KEY, changed)],
    result: true,
  }
}

function firstThatFit(differences: string[]): string[] {
  let bytes = 0
  return differences.slice(0, DIFFERENCES_MAX).filter((text) => {
    bytes += Buffer.byteLength(JSON.stringify(text))
    return bytes <= REPORT_MAX_BYTES
  })
}

export async function acceptLoss({ store, transactions }: ClusterContext): Promise<Answer<"acceptLoss">> {
  const { result } = await transactions.run([RECOVERY_LOCK], () => {
    const accepted = store.get(LOST_CHANGES_KEY) !== undefined
    return { compare: [], operations: accepted ? [remove(LOST_CHANGES_KEY)] : [], result: { accepted } }
  })
  return result
}
