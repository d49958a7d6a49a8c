import { expect, test } from "bun:test"
import type { ClusterRecord } from "../context.ts"
import { withRecovery } from "./recovery.ts"

const RECOVERY = { epoch: 8, nodeId: "a", name: "s1", address: "192.168.1.51:8300" }

test.each([
  { state: "covers all clients", before: 7, after: 8 },
  { state: "a later restore has limited to older clients", before: 3, after: 3 },
])("a recovery leaves a revocation of WireGuard clients that $state as it is", ({ before, after }) => {
  const cluster = { recoveryEpoch: 7, revokedInEpoch: before } as ClusterRecord
  expect(withRecovery(cluster, RECOVERY, [], 0)).toMatchObject({ recoveryEpoch: 8, revokedInEpoch: after })
})
