import { expect, test } from "bun:test"
import { silentLog } from "../../../base/log.ts"
import { FakeKernel } from "../../../kernel/fake/fake-kernel.ts"
import type { Change } from "../../../model/catalog.ts"
import { parsePortMapping } from "../../../model/port-mapping.ts"
import { INGRESS_TARGETS_MAX } from "../../../model/services/ingress.ts"
import { memberId } from "../../../model/services/service.ts"
import { ServiceTracker } from "../../../model/services/tracker.ts"
import { serviceRecord } from "../../../model/services/fixture.ts"
import {
  catalogOf,
  endpointRecord,
  manyEndpoints,
  NODE_1,
  NODE_2,
  networkRecord,
  nodeRecord,
  RED,
} from "../../../overlay/fixture.ts"
import { nodeNumbers } from "../../../overlay/services/transits.ts"
import { Ingress } from "./ingress.ts"

const EGRESS = { ifname: "eth1", ip: "172.18.0.2/16", gateway: "172.18.0.1" }
const LOCAL = endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { egress: EGRESS })
const REMOTE = endpointRecord(2, RED, NODE_2, "10.65.10.3/24", { egress: EGRESS })

function publishing(port: number, { secure = false, refusal = null as string | null } = {}) {
  const nodes = [nodeRecord(NODE_1, "192.168.1.51"), nodeRecord(NODE_2, "192.168.1.52")]
  const catalog = catalogOf({ nodes, networks: [networkRecord(RED, 256, { secure })], endpoints: [LOCAL, REMOTE] })
  const [kernel, serviceTracker] = [new FakeKernel(), new ServiceTracker(catalog)]
  const common = { nodeId: NODE_1, catalog, kernel, serviceTracker, log: silentLog }
  kernel.ingressRefusal = () => refusal
  const reports: unknown[] = []
  const ingress = new Ingress({
    ...common,
    cluster: {
      async reportChecks(findings) {
        reports.push(...findings)
        return { revision: 0 }
      },
    },
    isCached: () => false,
  })
  const apply = (change: Change) => {
    const batch = { revision: catalog.revision + 1, snapshot: false, changes: [change] }
    for (const part of [
      () => catalog.apply(batch),
      () => serviceTracker.applyBatch(batch),
      () => ingress.applyBatch(batch),
    ])
      part()
  }
  const publish = [parsePortMapping(`${port}:80`)]
  const service = serviceRecord(1, RED, { select: "any", publish, transit: { vni: 255, slots: {} } })
  apply({ type: "service", id: service.id, value: service })
  const record = ({ id: endpointId, nodeId }: typeof LOCAL, fields: { draining?: true; unreachable?: (4 | 6)[] }) => {
    const id = memberId(service.id, endpointId)
    apply({ type: "member", id, value: { id, serviceId: service.id, endpointId, networkId: RED, nodeId, ...fields } })
  }
  return { ingress, catalog, service, kernel, reports, apply, record, port: () => ingress.state!.ports[0]! }
}

test("a drained member gets no connections of this node, but still those of nodes that lag", () => {
  const { record, port } = publishing(8080)
  const [own, other] = port().nodes
  expect(own).toBe("247.112.0.0")
  record(LOCAL, { draining: true })
  expect(port()).toMatchObject({ nodes: [other], members: ["172.18.0.2"] })
})

test("a member that its node cannot reach is left out", () => {
  const { record, port } = publishing(8080)
  record(REMOTE, { unreachable: [4] })
  expect(port().nodes).toEqual(["247.112.0.0"])
})

test("a node without the tunnel does not publish the port of a secure network, and says so", () => {
  const { ingress } = publishing(8080, { secure: true })
  expect([ingress.state, ingress.problems().map(({ code }) => code)]).toEqual([null, ["service_port_without_tunnel"]])
})

test.each([
  [22, false],
  [8080, true],
])("with a later listener on port %i, the port is published: %p", (number, isOpen) => {
  const { ingress, kernel, port } = publishing(number)
  kernel.diagnostics.listeningPorts = () => [{ protocol: "tcp", address: null, port: number }]
  ingress.readHost(false)
  expect([port().isOpen, ingress.problems().map(({ code }) => code)]).toEqual([isOpen, ["service_port_taken"]])
})

test("of two nodes with the same number, the older one keeps it", () => {
  const older = nodeRecord(NODE_1, "192.168.1.51")
  const younger = nodeRecord(NODE_1.replace(/1$/, "0"), "192.168.1.52", { joined: "2099-01-01T00:00:00Z" })
  const numbersOf = (...nodes: (typeof older)[]) => nodeNumbers(catalogOf({ nodes, networks: [], endpoints: [] }))
  const alone = numbersOf(older).get(older.id)!
  expect([...numbersOf(younger, older)]).toEqual([
    [older.id, alone],
    [younger.id, alone + 1],
  ])
})

test("a member's change leaves the ports of other services alone", () => {
  const { ingress, apply, record } = publishing(8080)
  const fields = { select: "any", publish: [parsePortMapping("8081:80")], transit: { vni: 255, slots: {} } }
  const other = { ...serviceRecord(2, RED, fields), id: "f".repeat(64) }
  apply({ type: "service", id: other.id, value: other })
  const before = ingress.state!.ports[1]!
  record(REMOTE, { draining: true })
  expect(ingress.state!.ports.map(({ nodes }) => nodes.length)).toEqual([1, 2])
  expect(ingress.state!.ports[1]).toBe(before)
})

test("a kernel that refuses the rules gets none, and other nodes are told to leave its members out", () => {
  const { ingress, kernel, reports } = publishing(8080, { refusal: "not supported" })
  expect([ingress.state, ingress.problems().map(({ code }) => code)]).toEqual([null, ["service_port_unsupported"]])
  expect(reports).toMatchObject([{ endpointId: LOCAL.id, unreachable: [4] }])
  kernel.ingressRefusal = () => null
  ingress.readHost(true)
  expect([ingress.state?.ports.length, ingress.problems()]).toEqual([1, []])
})

test("a service with more members than a port can choose among is a problem", () => {
  const { ingress, catalog, apply, service } = publishing(8080)
  const others = manyEndpoints(INGRESS_TARGETS_MAX - 1, RED, NODE_2, "10.66.0.1")
  catalog.applyUnversioned(others.map((value) => ({ type: "endpoint", id: value.id, value })))
  expect(ingress.problems()).toEqual([])
  apply({ type: "service", id: service.id, value: { ...service } })
  expect(ingress.problems()).toMatchObject([{ message: expect.stringContaining("only 16384 of its members") }])
})
