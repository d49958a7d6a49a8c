import { expect, test } from "bun:test"
import { silentLog } from "../../../base/log.ts"
import { FakeKernel } from "../../../kernel/fake/fake-kernel.ts"
import type { Change } from "../../../model/cluster-state.ts"
import { parsePortMapping } from "../../../model/ports/port-mapping.ts"
import { SERVICE_PORT_TARGETS_MAX } from "../../../model/services/ports.ts"
import { memberId, type MemberRecord } from "../../../model/services/service.ts"
import { ServiceTracker } from "../../../model/services/tracker.ts"
import { serviceRecord } from "../../../model/services/fixture.ts"
import {
  clusterStateOf,
  endpointRecord,
  manyEndpoints,
  NODE_1,
  NODE_2,
  networkRecord,
  nodeRecord,
  RED,
} from "../../../overlay/fixture.ts"
import { nodeNumbers } from "../../../overlay/services/transits.ts"
import { ServicePorts } from "./service-ports.ts"

const EGRESS = { ifname: "eth1", ip: "172.18.0.2/16", gateway: "172.18.0.1" }
const LOCAL = endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { egress: EGRESS })
const REMOTE = endpointRecord(2, RED, NODE_2, "10.65.10.3/24", { egress: EGRESS })

function readHost(ports: ServicePorts, kind: "full" | "scrub"): void {
  ports.beginPass({ kind, namespaces: new Set(), endpoints: [], withHost: true })
}

function publishing(port: number, { check = "none", secure = false, refusal = null as string | null } = {}) {
  const nodes = [nodeRecord(NODE_1, "192.168.1.51"), nodeRecord(NODE_2, "192.168.1.52")]
  const clusterState = clusterStateOf({
    nodes,
    networks: [networkRecord(RED, 256, { secure })],
    endpoints: [LOCAL, REMOTE],
  })
  const kernel = new FakeKernel()
  const serviceTracker = new ServiceTracker(clusterState)
  const common = { nodeId: NODE_1, clusterState, kernel, serviceTracker, log: silentLog }
  kernel.servicePortsRefusal = () => refusal
  const reports: unknown[] = []
  const ports = new ServicePorts({
    ...common,
    cluster: {
      async reportChecks(findings) {
        reports.push(...findings)
        return { revision: 0 }
      },
    },
    scheduler: { mayRemove: true, attempt: (_, step) => step() },
  })
  const apply = (change: Change) => {
    const batch = { revision: clusterState.revision + 1, snapshot: false, changes: [change] }
    for (const part of [
      () => clusterState.apply(batch),
      () => serviceTracker.applyBatch(batch),
      () => ports.followBatch(batch),
    ])
      part()
  }
  const publish = [parsePortMapping(`${port}:80`)]
  const service = serviceRecord(1, RED, { select: "any", publish, check, transit: { vni: 255, slots: {} } })
  apply({ type: "service", id: service.id, value: service })
  const record = ({ id: endpointId, nodeId }: typeof LOCAL, fields: Partial<MemberRecord>) => {
    const id = memberId(service.id, endpointId)
    apply({ type: "member", id, value: { id, serviceId: service.id, endpointId, networkId: RED, nodeId, ...fields } })
  }
  return { ports, clusterState, service, kernel, reports, apply, record, port: () => ports.state!.ports[0]! }
}

test("a drained member gets no connections of this node, but still those of nodes that lag", () => {
  const { record, port } = publishing(8080)
  const [own, other] = port().nodes
  expect(own).toBe("247.112.0.0")
  record(LOCAL, { draining: true })
  expect(port()).toMatchObject({ nodes: [other], members: ["172.18.0.2"] })
})

test("a node waits for the connections of a faster node until its member has passed, and refuses them if it fails later", () => {
  const { record, port } = publishing(8080, { check: "tcp" })
  const result = (isPassing: boolean) => ({ result: { isPassing, output: "checked", netnsId: LOCAL.netnsId ?? null } })
  const awaits = [port().awaitsCheck]
  for (const isPassing of [false, true, false]) {
    record(LOCAL, result(isPassing))
    awaits.push(port().awaitsCheck)
  }
  expect(awaits).toEqual([true, true, false, false])
})

test("a member that its node cannot reach is left out", () => {
  const { record, port } = publishing(8080)
  record(REMOTE, { unreachable: [4] })
  expect(port().nodes).toEqual(["247.112.0.0"])
})

test("a node without the tunnel does not publish the port of a secure network, and says so", () => {
  const { ports } = publishing(8080, { secure: true })
  expect([ports.state, ports.problems().map(({ code }) => code)]).toEqual([null, ["service_port_without_tunnel"]])
})

test.each([
  [22, false],
  [8080, true],
])("with a later listener on port %i, the port is published: %p", (number, isOpen) => {
  const { ports, kernel, port } = publishing(number)
  kernel.diagnostics.listeningPorts = () => [{ protocol: "tcp", address: null, port: number }]
  readHost(ports, "scrub")
  expect([port().isOpen, ports.problems().map(({ code }) => code)]).toEqual([isOpen, ["service_port_taken"]])
})

test("of two nodes with the same number, the older one keeps it", () => {
  const older = nodeRecord(NODE_1, "192.168.1.51")
  const younger = nodeRecord(NODE_1.replace(/1$/, "0"), "192.168.1.52", { joined: "2099-01-01T00:00:00Z" })
  const numbersOf = (...nodes: (typeof older)[]) => nodeNumbers(clusterStateOf({ nodes, networks: [], endpoints: [] }))
  const alone = numbersOf(older).get(older.id)!
  expect([...numbersOf(younger, older)]).toEqual([
    [older.id, alone],
    [younger.id, alone + 1],
  ])
})

test("a member's change leaves the ports of other services alone", () => {
  const { ports, apply, record } = publishing(8080)
  const fields = { select: "any", publish: [parsePortMapping("8081:80")], transit: { vni: 255, slots: {} } }
  const other = { ...serviceRecord(2, RED, fields), id: "f".repeat(64) }
  apply({ type: "service", id: other.id, value: other })
  const before = ports.state!.ports[1]!
  record(REMOTE, { draining: true })
  expect(ports.state!.ports.map(({ nodes }) => nodes.length)).toEqual([1, 2])
  expect(ports.state!.ports[1]).toBe(before)
})

test("a kernel that refuses the rules gets none, and other nodes are told to leave its members out", () => {
  const { ports, kernel, reports } = publishing(8080, { refusal: "not supported" })
  expect([ports.state, ports.problems().map(({ code }) => code)]).toEqual([null, ["service_port_unsupported"]])
  expect(reports).toMatchObject([{ endpointId: LOCAL.id, unreachable: [4] }])
  kernel.servicePortsRefusal = () => null
  readHost(ports, "full")
  expect([ports.state?.ports.length, ports.problems()]).toEqual([1, []])
})

test("a service with more members than a port can choose among is a problem", () => {
  const { ports, clusterState, apply, service } = publishing(8080)
  const others = manyEndpoints(SERVICE_PORT_TARGETS_MAX - 1, RED, NODE_2, "10.66.0.1")
  clusterState.applyUnversioned(others.map((value) => ({ type: "endpoint", id: value.id, value })))
  expect(ports.problems()).toEqual([])
  apply({ type: "service", id: service.id, value: { ...service } })
  expect(ports.problems()).toMatchObject([{ message: expect.stringContaining("only 16384 of its members") }])
})
