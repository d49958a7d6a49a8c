/** What a node observes of its DNS listeners and of the host's resolvers. */
import { beforeEach, expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { Upstreams } from "../../dns/forwarder.ts"
import { question } from "../../dns/test-messages.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import { clusterStateOf, endpointRecord, NODE_1, networkRecord, nodeRecord, RED } from "../../overlay/fixture.ts"
import { passTime } from "../observations/test-time.ts"
import type { AnswerQuery } from "./dns-listener.ts"
import { OPEN_EGRESS, NO_ZONES } from "./fixture.ts"
import { NameServers } from "./name-servers.ts"
import { OutsideNames } from "./outside-names.ts"

const WEB = "10.65.10.2"
const RESOLVER = "192.0.2.53"
const RULE = { text: "a rule drops it", hint: "delete the rule" }
const HARMLESS: FoundCause = { text: "a rule translates the source", hint: "nft list ruleset", mayBeHarmless: true }
const GUESS: FoundCause = { text: "a route leads into a VPN", hint: "ip rule show", isGuess: true }

let clock: ManualClock
let answer: AnswerQuery
let host: {
  drops: (netns: string) => boolean
  hasForeignTable: boolean
  cause: FoundCause | null
  resolver: "answers" | "unreachable" | "silent"
  isConfigured: boolean
  sendError?: Error
  servers?: string[]
}
let senders: Set<string>
let forwarded: number
let searches: number
let names: NameServers
let outside: OutsideNames

const upstreams: Upstreams = {
  servers: () => host.servers ?? [RESOLVER],
  searchDomains: () => [],
  isConfigured: () => host.isConfigured,
  query(_server, message, _transport, onMessage) {
    forwarded++
    const reply = host.resolver === "answers" ? message.with(2, 0x81) : null
    if (host.resolver !== "silent") queueMicrotask(() => onMessage(reply))
    return () => {}
  },
}

beforeEach(async () => {
  clock = new ManualClock()
  host = { drops: () => false, hasForeignTable: false, cause: null, resolver: "answers", isConfigured: true }
  senders = new Set()
  forwarded = 0
  searches = 0
  const causes = {
    find: async () => {
      searches++
      return host.cause
    },
  }
  outside = new OutsideNames({
    nodeAddress: () => undefined,
    clock,
    upstreams,
    causes,
    sourceFor: () => "192.168.1.51",
  })
  names = new NameServers({
    clusterState: clusterStateOf({
      nodes: [nodeRecord(NODE_1, "192.168.1.51")],
      networks: [networkRecord(RED, 256, { name: "red" })],
      endpoints: [endpointRecord(1, RED, NODE_1, `${WEB}/24`, { workload: "web", netns: "/run/netns/web" })],
    }),
    nodeId: NODE_1,
    serviceTracker: null,
    synced: null,
    zones: NO_ZONES,
    egressLookups: OPEN_EGRESS,
    kernel: { identify: () => "1:1" },
    localNetworks: () => [RED],
    listen: async (options) => {
      answer = options.answer
      return { close() {} }
    },
    upstreams,
    outsideNames: outside,
    probeTools: {
      causes,
      programsFind: async () => null,
      hasForeignTable: () => host.hasForeignTable,
      ask({ from }, message, transport, onAnswer) {
        const { netns = "", address = "" } = from ?? {}
        senders.add(netns)
        if (host.sendError) onAnswer(null, host.sendError)
        else if (!host.drops(netns)) answer(address, message, transport, onAnswer)
        return () => {}
      },
    },
    clock,
    random: { bytes: (length) => new Uint8Array(length).fill(7) },
    log: silentLog,
  })
  names.networksChanged()
  await passTime(clock, 2_000)
})

const states = () => [...names.observations(), ...outside.observations()].map(({ state }) => state)

async function resolve(...domains: string[]): Promise<void> {
  for (const domain of domains) {
    answer(WEB, question(`www.${domain}`), "udp", () => {})
    await passTime(clock, 2_000)
  }
  await passTime(clock, 12_000)
}

test("the probes stay in the network's namespace, and are neither counted nor forwarded", async () => {
  await passTime(clock, 60_000)
  const counted = names.measures()[0]?.values.reduce((sum, [, value]) => sum + value, 0)
  expect({ states: states(), senders: [...senders], counted, forwarded }).toEqual({
    states: ["working", "not_observed"],
    senders: [hiddenNamespace(RED)],
    counted: 0,
    forwarded: 0,
  })
})

test("a listener that does not answer is an error with its cause, until it answers again", async () => {
  host = { ...host, drops: () => true, cause: RULE }
  await passTime(clock, 20_000)
  expect(names.problems()).toMatchObject([
    { code: "names_not_served", level: "error", message: expect.stringMatching(/10.65.10.1: a rule drops it$/) },
  ])
  host.drops = () => false
  await passTime(clock, 10_000)
  expect(names.problems()).toEqual([])
})

test("the probes of an idle network pause, and its first traffic starts them again", async () => {
  let probes = 0
  host.drops = () => ++probes < 0
  const probesIn = async (turns: number, isActive: boolean) => {
    probes = 0
    for (let turn = 0; turn < turns; turn++) {
      names.noteActivity(RED, isActive)
      await passTime(clock, 10_000)
    }
    return probes
  }
  expect({
    idle: await probesIn(36, false),
    firstTraffic: await probesIn(1, true),
    busy: await probesIn(6, true),
  }).toEqual({ idle: 1, firstTraffic: 1, busy: 4 })
})

test("beside another program's table, the query is sent from a workload", async () => {
  host = { ...host, hasForeignTable: true, drops: (netns) => netns === "/run/netns/web" }
  await passTime(clock, 20_000)
  expect(names.problems()[0]?.message).toContain("sent from a workload, gets no answer")
})

test("a flood that displaces the probes is no failure", async () => {
  host.drops = () => {
    for (let count = 0; count < 200; count++) answer(WEB, question("web"), "udp", () => {})
    return true
  }
  await passTime(clock, 60_000)
  expect({ state: states()[0], problems: names.problems() }).toEqual({ state: "not_observed", problems: [] })
})

test("an unreachable resolver is a warning that names it, until it answers", async () => {
  host.resolver = "unreachable"
  await resolve("a.test", "a.test", "a.test")
  expect(outside.problems()).toMatchObject([{ level: "warning", message: expect.stringContaining(RESOLVER) }])
  host.resolver = "answers"
  await resolve("a.test")
  expect({ state: states()[1], problems: outside.problems() }).toEqual({ state: "working", problems: [] })
})

test("a host without a resolver is named as the cause", async () => {
  host = { ...host, resolver: "unreachable", isConfigured: false }
  await resolve("a.test", "a.test", "a.test")
  expect(outside.problems()[0]?.message).toEndWith("names no nameserver")
})

test.each([
  [null, []],
  [RULE, [RULE.hint]],
  [GUESS, []],
  [HARMLESS, []],
])("silence on one domain is a warning only if this host has a cause: %j", async (cause, hints) => {
  host = { ...host, resolver: "silent", cause }
  await resolve("a.test", "a.test", "a.test")
  expect(outside.problems().map(({ hint }) => hint)).toEqual(hints)
})

test("silence on several domains is a warning without a known cause", async () => {
  host.resolver = "silent"
  await resolve("a.test", "b.test", "c.test")
  expect(outside.problems()[0]?.message).toEndWith("does not answer; cause unknown")
})

test("a guess is only named as noticed, and leaves the usual advice in the hint", async () => {
  host = { ...host, resolver: "silent", cause: GUESS }
  await resolve("a.test", "b.test", "c.test")
  const [problem] = outside.problems()
  expect(problem?.message).toEndWith("does not answer; cause unknown, but noticed: a route leads into a VPN")
  expect(problem?.hint).toMatch(/^check the resolver.*`ip rule show`$/)
})

test("a workload that alternates good and dead names starts one search in a minute", async () => {
  for (const resolver of ["silent", "answers", "silent", "answers"] as const) {
    host.resolver = resolver
    await resolve(`${resolver}.test`)
  }
  expect(searches).toBe(1)
})

test("a resolver that the host names twice is observed once", () => {
  host.servers = [RESOLVER, RESOLVER]
  expect(outside.observations()).toHaveLength(1)
})

test.each([
  ["EMFILE", false, "not_observed"],
  ["EADDRNOTAVAIL", true, "not_observed"],
  ["EADDRNOTAVAIL", false, "failing"],
] as const)("after %s at sending (from a workload: %p), names are %s", async (code, hasForeignTable, state) => {
  host = { ...host, hasForeignTable, sendError: Object.assign(new Error(code), { code }) }
  await passTime(clock, 20_000)
  expect(states()[0]).toBe(state)
})
