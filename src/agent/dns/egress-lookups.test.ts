import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import type { DnsTransport } from "../../dns/answer.ts"
import { parseQuery } from "../../dns/message.ts"
import { parsed, question, readable, responseTo } from "../../dns/test-messages.ts"
import { GREEN, networkRecord, RED } from "../../overlay/fixture.ts"
import type { AnswerQuery } from "./dns-listener.ts"
import { EgressLookups } from "./egress-lookups.ts"
import { APP, EgressWorld, NO_ZONES } from "./fixture.ts"
import { LearntAddresses } from "./learnt-addresses.ts"
import { NameServers } from "./name-servers.ts"

let edge: EgressWorld
let names: NameServers
let egressLookups: EgressLookups
let listeners: Map<string, AnswerQuery>
/** The messages that have reached a resolver, and the recorded lookups. */
let sent: Uint8Array[]
let recorded: string[]
/** Whether the rules cannot judge the workload yet, and what happens while a query waits for them. */
let isPending: boolean
let whilePending: () => Promise<void>

async function send(message: Uint8Array): Promise<Uint8Array> {
  sent.push(message)
  const { name } = parsed(message)
  return name === "db.eu" ? responseTo(message, []).with(3, 0x83) : responseTo(message, [`${name} 203.0.113.80`])
}

beforeEach(() => {
  ;[edge, listeners, sent, recorded] = [new EgressWorld(), new Map(), [], []]
  isPending = false
  const searchDomains = () => ["Corp.example."]
  egressLookups = new EgressLookups({
    ...edge.context,
    learntAddresses: new LearntAddresses(edge.context),
    pendingRules: { has: () => isPending, wait: () => whilePending() },
    searchDomains,
  })
  egressLookups.onLookup = (_, name, verdict) => recorded.push(`${name} ${verdict}`)
  edge.populate({ closedEgress: true }, ["dns:api.test", "dns:db.eu", "dns:*.files.test"])
  const green = networkRecord(GREEN, 257, { subnets: [{ subnet: "10.66.0.0/24", gateway: "10.66.0.1" }] })
  const second = { ...APP, id: "second", networkId: GREEN, ip: "10.66.0.2/24", egress: null }
  edge.change({ type: "network", id: GREEN, value: green }, { type: "endpoint", id: second.id, value: second })
  names = new NameServers({
    ...edge.context,
    serviceTracker: null,
    outsideNames: null,
    probeTools: null,
    synced: null,
    zones: NO_ZONES,
    egressLookups,
    kernel: { identify: () => "1:1" },
    localNetworks: () => [RED, GREEN],
    listen: async ({ address, answer }) => {
      listeners.set(address, answer)
      return { close() {} }
    },
    upstreams: {
      servers: () => ["203.0.113.53"],
      searchDomains,
      query: (_server, message, _transport, onMessage) => {
        void send(message).then(onMessage)
        return () => {}
      },
    },
  })
  names.networksChanged()
})
afterEach(() => edge[Symbol.dispose]())

type Ask = (message: Uint8Array) => Promise<string>

function atGateway(gateway: string, source: string, transport: DnsTransport = "udp"): Ask {
  return (message) =>
    new Promise<Uint8Array>((reply) => listeners.get(gateway)!(source, message, transport, reply)).then(readable)
}

function inContainer(way: { send?: typeof send }): Ask {
  return async (message) => {
    const result = parseQuery(message)
    const query = "query" in result ? result.query : null
    const answer = await names.relay({ endpointIds: [APP.id], message, query, transport: "udp", ...way })
    return answer ? readable(answer) : "SERVFAIL"
  }
}

describe.each([
  ["at the gateway", atGateway("10.65.10.1", "10.65.10.2")],
  ["by TCP at the gateway of an open network", atGateway("10.66.0.1", "10.66.0.2", "tcp")],
  ["in a container", inContainer({})],
  ["in a container with its own name server", inContainer({ send })],
])("%s", (_, ask) => {
  test("a refused name of any type gets NXDOMAIN, is recorded, and reaches no resolver", async () => {
    const questions = [
      question("x.api.test"),
      question("files.test", "TXT"),
      question("a b.files.test", "ANY"),
      question("80.113.0.203.in-addr.arpa", "PTR"),
      question("test", "NS"),
      question(".", "DNSKEY"),
    ]
    for (const each of questions) expect(await ask(each)).toStartWith("NXDOMAIN")
    expect({ sent, recorded: recorded.length }).toEqual({ sent: [], recorded: questions.length })
  })

  test("a name waits for a rule that is about to come", async () => {
    isPending = true
    whilePending = async () => {
      await Promise.resolve()
      const value = { id: "late", networkId: RED, from: "any", to: "dns:late.test", ports: [], created: "" }
      edge.change({ type: "rule", id: value.id, value })
      isPending = false
    }
    expect(await ask(question("late.test"))).toEndWith("A 203.0.113.80")
  })

  test("while the rules cannot judge the workload, a name gets SERVFAIL and is not recorded", async () => {
    isPending = true
    whilePending = async () => {}
    expect(await ask(question("late.test"))).toStartWith("SERVFAIL")
    expect({ sent, recorded }).toEqual({ sent: [], recorded: [] })
  })

  test("a second question, another class or a transfer takes no allowed name to a resolver", async () => {
    await ask(Uint8Array.of(...question("api.test"), ...question("secret.test").slice(12)).with(5, 2))
    await ask(question("api.test", "A", { class: 3 }))
    await ask(question("api.test", "AXFR"))
    expect(sent).toEqual([])
  })

  test("the resolver gets neither the options nor the spelling of a query, and the client gets its own back", async () => {
    const option = [0, 10, 0, 6, ...Buffer.from("secret")]
    const answer = await ask(
      Uint8Array.of(...question("aPi.TEST", "A", { edns: 1232 }).with(-1, option.length), ...option),
    )
    expect(sent.map((each) => each.slice(2))).toEqual([question("api.test", "A", { edns: 1232 }).slice(2)])
    expect(answer).toEndWith("aPi.TEST A?; api.test 0 A 203.0.113.80")
  })

  test("an address that the kernel refuses gives SERVFAIL and a problem, until it is open", async () => {
    const outcome = async () => ({
      code: (await ask(question("api.test"))).split(" ")[0],
      open: [...edge.learnt.keys()],
      problems: egressLookups.problems().map(({ code }) => code),
    })
    edge.isFull = true
    expect(await outcome()).toEqual({ code: "SERVFAIL", open: [], problems: ["names_not_served"] })
    edge.isFull = false
    expect(await outcome()).toEqual({ code: "NOERROR", open: ["app dns:api.test 203.0.113.80"], problems: [] })
  })
})

test.each(["10.65.10.99", "fe80::1", "10.65.10.1"])(
  "a query from %s, which is no workload, reaches no resolver",
  async (source) => {
    const answer = await atGateway("10.65.10.1", source)(question("api.test"))
    expect({ answer, sent }).toEqual({ answer: expect.stringMatching(/^REFUSED/), sent: [] })
  },
)

test("a closed workload that the filter does not know resolves nothing", async () => {
  edge.workloadOf = () => undefined
  const answer = await inContainer({ send })(question("api.test"))
  expect({ answer, sent }).toEqual({ answer: expect.stringMatching(/^SERVFAIL/), sent: [] })
})

test("an answer that is under way while egress closes is opened", async () => {
  edge.populate({})
  const answer = inContainer({ send })(question("api.test"))
  edge.populate({ closedEgress: true })
  await answer
  expect([...edge.learnt.keys()]).toEqual(["app dns:api.test 203.0.113.80"])
})

test.each([
  ["after a refused name is not listed", "other.test other.test.corp.example", "other.test refused"],
  ["before an allowed name is not listed", "api.test.corp.example api.test", "api.test allowed"],
  ["for a single label is listed", "nas nas.corp.example", "nas.corp.example refused"],
  ["after a name that does not exist is listed", "db.eu db.eu.corp.example", "db.eu.corp.example refused"],
])("a search domain that is tried %s", async (_, asked, listed) => {
  for (const name of asked.split(" ")) await atGateway("10.65.10.1", "10.65.10.2")(question(name))
  expect(recorded).toEqual([listed])
})
