import { beforeEach, expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { OvlError } from "../../base/errors.ts"
import { REPORT_FAILURE_AFTER_MS } from "./name-servers.ts"
import { question, readable, type TypeName } from "../../dns/test-messages.ts"
import { clusterStateOf, endpointRecord, GREEN, NODE_1, networkRecord, nodeRecord, RED } from "../../overlay/fixture.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import { OPEN_EGRESS, NO_ZONES } from "./fixture.ts"
import { NameServers, type NameServersOptions } from "./name-servers.ts"
import type { DnsListenerOptions } from "./dns-listener.ts"
import { nextTurn } from "../../../test/support/wait.ts"

const two = [
  { subnet: "10.65.10.0/24", gateway: "10.65.10.1" },
  { subnet: "10.66.0.0/16", gateway: "10.66.0.1" },
]

let namespaces: Map<string, string>
let local: string[]
let open: string[]
let listeners: DnsListenerOptions[]
let refuse: (address: string) => boolean
let timers: (() => void)[]
let now: number
let options: NameServersOptions
let names: NameServers

beforeEach(() => {
  namespaces = new Map([RED, GREEN].map((id) => [hiddenNamespace(id), `${id.slice(0, 4)}-first`]))
  local = []
  open = []
  listeners = []
  refuse = () => false
  timers = []
  now = 0
  options = {
    clusterState: clusterStateOf({
      nodes: [nodeRecord(NODE_1, "192.168.1.51")],
      networks: [networkRecord(RED, 256, { name: "red", subnets: two }), networkRecord(GREEN, 257, { name: "green" })],
      endpoints: [endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { workload: "web" })],
    }),
    nodeId: NODE_1,
    serviceTracker: null,
    outsideNames: null,
    probeTools: null,
    synced: null,
    zones: NO_ZONES,
    egressLookups: OPEN_EGRESS,
    kernel: { identify: (netns) => namespaces.get(netns) ?? null },
    localNetworks: () => local,
    listen: async (options) => {
      const place = `${namespaces.get(options.netns)} ${options.address}`
      if (refuse(options.address)) throw new OvlError("listen_failed", "no such address")
      listeners.push(options)
      open.push(place)
      const close = () => {
        open = open.filter((each) => each !== place)
      }
      return { close }
    },
    upstreams: { servers: () => [], searchDomains: () => [], query: () => () => {} },
    clock: {
      now: () => 0,
      monotonic: () => now,
      after: (_, run) => {
        timers.push(run)
        return () => {}
      },
    },
    random: { bytes: (length) => new Uint8Array(length) },
    log: silentLog,
  }
  names = new NameServers(options)
})

async function serve(...networks: string[]): Promise<void> {
  local = networks
  names.networksChanged()
  await nextTurn()
}

test("listens on every gateway of the local networks, and only there", async () => {
  await serve(RED)
  expect(open).toEqual(["2496-first 10.65.10.1", "2496-first 10.66.0.1"])
  await serve(RED)
  expect(open).toHaveLength(2)
  await serve(GREEN)
  expect(open).toEqual(["7ab3-first 10.65.10.1"])
  await serve()
  expect(open).toEqual([])
})

test("reopens the listeners when the namespace was replaced", async () => {
  await serve(RED, GREEN)
  namespaces.set(hiddenNamespace(RED), "2496-second")
  names.networksChanged()
  await nextTurn()
  expect(open.filter((each) => each.includes("second"))).toEqual([])
  names.check()
  await nextTurn()
  expect(open.toSorted()).toEqual(["2496-second 10.65.10.1", "2496-second 10.66.0.1", "7ab3-first 10.65.10.1"])
})

test.each(["the cluster state has caught up", "the wait has ended"])(
  "after a start, answers when %s",
  async (event) => {
    const synced = Promise.withResolvers<void>()
    names = new NameServers({ ...options, synced: synced.promise })
    await serve(RED)
    const replies: string[] = []
    listeners[0]!.answer("10.65.10.2", question("web", "A"), "udp", (reply) => replies.push(readable(reply)))
    await nextTurn()
    expect(replies).toEqual([])
    if (event === "the wait has ended") timers.shift()!()
    else synced.resolve()
    await nextTurn()
    expect(replies).toEqual([expect.stringContaining("10.65.10.2")])
  },
)

test("waits for the namespace", async () => {
  namespaces.delete(hiddenNamespace(RED))
  await serve(RED)
  expect(open).toEqual([])
  namespaces.set(hiddenNamespace(RED), "made")
  names.check()
  await nextTurn()
  expect(open).toHaveLength(2)
})

test("retries an address that is missing, while the others are served", async () => {
  refuse = (address) => address === "10.66.0.1"
  await serve(RED)
  expect(open).toEqual(["2496-first 10.65.10.1"])
  expect(timers).toHaveLength(1)
  timers.pop()!()
  await nextTurn()
  expect(open).toHaveLength(1)
  refuse = () => false
  timers.pop()!()
  await nextTurn()
  expect(open).toEqual(["2496-first 10.65.10.1", "2496-first 10.66.0.1"])
  expect(timers).toEqual([])
})

test("reports a listener that fails for long, until it works", async () => {
  refuse = (address) => address === "10.66.0.1"
  await serve(RED)
  expect(names.problems()).toEqual([])
  now = REPORT_FAILURE_AFTER_MS
  expect(names.problems()).toEqual([
    {
      code: "names_not_served",
      message: "network red: no DNS for its workloads on this node: cannot listen on 10.66.0.1: no such address",
      symptom: "network red: no DNS for its workloads on this node",
      hint: "ovl retries automatically; the daemon's log has details",
      level: "error",
      tenant: "default",
      about: { networkId: RED },
    },
  ])
  refuse = () => false
  timers.pop()!()
  await nextTurn()
  expect(names.problems()).toEqual([])
})

test("a removed network is no longer reported", async () => {
  refuse = () => true
  await serve(RED)
  await serve()
  now = REPORT_FAILURE_AFTER_MS
  expect(names.problems()).toEqual([])
})

test("counts queries by result", async () => {
  await serve(RED)
  const ask = (name: string, type: TypeName = "A") =>
    listeners[0]!.answer("10.65.10.2", question(name, type), "udp", () => {})
  for (const name of ["web", "nobody", "www.example.com"]) ask(name)
  ask("web", "AAAA")
  listeners[0]!.answer("10.65.10.2", new Uint8Array(3), "tcp", () => {})
  const counted = names
    .measures()
    .flatMap(({ name, values }) =>
      values
        .filter(([, value]) => value > 0)
        .map(([labels, value]) => `${name} ${Object.values(labels).join(" ")} ${value}`),
    )
  expect(counted).toEqual([
    "ovl_dns_questions_total udp ok 1",
    "ovl_dns_questions_total udp no_data 1",
    "ovl_dns_questions_total udp no_such_name 1",
    "ovl_dns_questions_total udp server_failure 1",
    "ovl_dns_questions_total tcp none 1",
    "ovl_dns_forwarded_total  1",
    "ovl_dns_forward_failures_total  1",
    "ovl_dns_networks  1",
  ])
})

test("a listener closed while it opens does not stay open", async () => {
  local = [RED]
  names.networksChanged()
  local = []
  names.networksChanged()
  await nextTurn()
  expect(open).toEqual([])
  local = [RED]
  names.networksChanged()
  names.close()
  await nextTurn()
  expect(open).toEqual([])
  await serve(RED)
  expect(open).toEqual([])
})

test("answers from the cluster state; SERVFAIL without an upstream resolver", async () => {
  await serve(RED)
  const logged: string[] = []
  for (const name of ["web", "www.example.com"])
    listeners[0]!.answer("10.65.10.2", question(name), "udp", (reply) => logged.push(readable(reply)))
  expect(logged).toEqual(["NOERROR qr aa rd ra; web A?; web 1 A 10.65.10.2", "SERVFAIL qr rd ra; www.example.com A?"])
})
