/**
 * Runs one step of a node's data plane and kills itself after a given number of kernel operations. It counts them by
 * wrapping the netlink socket and the other calls that change the kernel; the product code has no hook for this. A
 * program of its own, because only a process can be killed.
 */
import { silentLog } from "../../src/base/log.ts"
import { ServiceTracker } from "../../src/model/services/tracker.ts"
import { DataPlane } from "../../src/agent/dataplane/dataplane.ts"
import { OperationRunner } from "../../src/kernel/apply/operation-runner.ts"
import { LinuxKernel } from "../../src/kernel/linux-kernel.ts"
import { systemClock } from "../../src/linux/runtime/system-clock.ts"
import type { ClusterState, Change } from "../../src/model/cluster-state.ts"
import type { EndpointRecord } from "../../src/model/endpoints/endpoint.ts"
import { Batch } from "../../src/netlink/batch.ts"
import type { MessageWriter } from "../../src/netlink/message.ts"
import { NetlinkSocket } from "../../src/netlink/socket.ts"
import {
  clusterStateOf,
  endpointRecord,
  GREEN,
  NODE_1,
  NODE_2,
  networkRecord,
  nodeRecord,
  RED,
} from "../../src/overlay/fixture.ts"
import { WITHOUT_DAEMON } from "../../src/agent/dataplane/fixture.ts"

export interface HostRun {
  /** Endpoints from `LOCAL` in the cluster state at the start. */
  endpoints: number[]
  /** The step after the start; without it, only the start runs. */
  attach?: number[]
  detach?: number[]
  /** Dies after this many operations of the last step; null: never. */
  dieAfter: number | null
}

const EGRESS = (n: number) => ({ ifname: "eth1", ip: `172.18.0.${n}/16`, gateway: "172.18.0.1" })
/** Two workloads on red, the second one on green too. */
const LOCAL: EndpointRecord[] = [
  endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { egress: EGRESS(2) }),
  endpointRecord(2, RED, NODE_1, "10.65.10.3/24", { egress: EGRESS(3) }),
  endpointRecord(3, GREEN, NODE_1, "10.65.10.3/24", { netns: "/run/netns/w2", ifname: "eth2" }),
]
const REMOTE = [endpointRecord(8, RED, NODE_2, "10.65.10.8/24"), endpointRecord(9, GREEN, NODE_2, "10.65.10.9/24")]

function clusterStateWith(indexes: readonly number[]): ClusterState {
  return clusterStateOf({
    nodes: [nodeRecord(NODE_1, "192.168.1.51"), nodeRecord(NODE_2, "192.168.1.52")],
    networks: [networkRecord(RED, 256), networkRecord(GREEN, 257)],
    endpoints: [...indexes.map((index) => LOCAL[index]!), ...REMOTE],
  })
}

/** Operations so far, counted only if it is going to die. */
let left = Number.POSITIVE_INFINITY
let done = 0

function count(): void {
  done++
  if (--left <= 0) process.kill(process.pid, "SIGKILL")
}

/** include/uapi/linux/rtnetlink.h, netlink.h */
const RTM_NEWLINK = 16
const RTM_DELLINK = 17
const NLM_F_CREATE = 0x400

/**
 * Cuts a batch off after the operation where it dies. This is harsher than reality, where the kernel processes
 * everything that was sent at once. A link and its mark, or a link group and its deletion, are never visible apart and
 * stay together.
 */
const transact = NetlinkSocket.prototype.transact
NetlinkSocket.prototype.transact = function (writer: MessageWriter) {
  const ends = operationsIn(writer)
  const messages = Math.min(ends.length, left)
  const end = ends[messages - 1] ?? 0
  const failures = transact.call(this, { bytes: writer.bytes, position: end } as MessageWriter)
  for (let i = 0; i < messages; i++) count()
  return failures
}

/** Batches to several namespaces may finish in any order; here they run one after the other. */
Batch.sendInParallel = (batches) => batches.map((batch) => batch.send())

/** Where each operation of a batch ends. */
function operationsIn({ bytes, position }: Pick<MessageWriter, "bytes" | "position">): number[] {
  const view = new DataView(bytes.buffer)
  const ends: number[] = []
  let last = 0
  for (let at = 0; at < position;) {
    last = view.getUint16(at + 4, true)
    const completes = last === RTM_NEWLINK && (view.getUint16(at + 6, true) & NLM_F_CREATE) === 0
    at += (view.getUint32(at, true) + 3) & ~3
    if (completes && ends.length > 0) ends[ends.length - 1] = at
    else ends.push(at)
  }
  return last === RTM_DELLINK ? [position] : ends
}

const single = OperationRunner.prototype as unknown as { runSingle: (operation: unknown) => void }
const { runSingle } = single
single.runSingle = function (operation) {
  runSingle.call(this, operation)
  count()
}
const { applyFirewall } = LinuxKernel.prototype
LinuxKernel.prototype.applyFirewall = function* (state) {
  const wrote = yield* applyFirewall.call(this, state)
  if (wrote) count()
  return wrote
}

async function runHost({ endpoints, attach, detach, dieAfter }: HostRun): Promise<void> {
  const kernel = new LinuxKernel({ stateFile: "/run/ovl/kernel.json" })
  const clusterState = clusterStateWith(endpoints)
  const options = { kernel, clusterState, nodeId: NODE_1, clock: systemClock, log: silentLog }
  const nothing = () => {}
  const dataplane = new DataPlane({
    ...WITHOUT_DAEMON,
    ...options,
    serviceTracker: new ServiceTracker(options.clusterState),
    onRepair: nothing,
    onReconciled: nothing,
    onRenamed: nothing,
    onAttached: nothing,
  })
  const arm = () => {
    done = 0
    left = dieAfter ?? Number.POSITIVE_INFINITY
  }
  if (!attach && !detach) arm()
  dataplane.reconciler.reconcile()
  if (attach) {
    const wanted = attach.map((index) => LOCAL[index]!)
    dataplane.presence.beginAttach(wanted)
    arm()
    change(wanted.map((value) => ({ type: "endpoint", id: value.id, value })))
    await dataplane.attacher.attach(wanted)
  }
  if (detach) {
    arm()
    change(detach.map((index) => ({ type: "endpoint", id: LOCAL[index]!.id, value: null })))
  }
  await dataplane.settled()
  const { inSync, problems } = dataplane.health()
  process.stdout.write(JSON.stringify({ done, inSync, problems }))
  process.exit(0)

  function change(changes: Change[]): void {
    const batch = { revision: clusterState.revision + 1, snapshot: false, changes }
    clusterState.apply(batch)
    dataplane.applyBatch(batch)
    dataplane.removals.finish()
  }
}

if (import.meta.main) await runHost(JSON.parse(process.argv[2] ?? "") as HostRun)
