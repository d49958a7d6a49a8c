import { beforeEach, expect, test } from "bun:test"
import { replyTo } from "../../dns/answer.ts"
import { endpoint, network, RED, World } from "../../dns/fixture.ts"
import { DNS_FORWARD_TIMEOUT_MS } from "../../dns/forwarder.ts"
import { DNS_FORWARDS_PER_CLIENT_MAX } from "../../dns/pending-queries.ts"
import { parseQuery, type Query, queryFor, RCODE, TYPE, u16 } from "../../dns/message.ts"
import { FAILURES_KEPT_MS } from "../../dns/resolver-record.ts"
import { rcodeOf } from "../../dns/response.ts"
import { systemRandom } from "../../linux/runtime/system-clock.ts"
import { ForwardedZones } from "./forwarded-zones.ts"

const FIRST = "192.168.1.2"
const SECOND = "10.1.0.53"
const ZONE = { id: "z", networkId: RED, name: "lan", forward: [FIRST, SECOND], created: "" }
const APP = endpoint(RED, "app", "10.1.0.2/24")
const GONE = endpoint(RED, "gone", "10.1.0.3/24")
const HOLE = endpoint(RED, "hole", `${SECOND}/24`)

let world: World
let zones: ForwardedZones
let sent: { netns: string; server: string; answer: (rcode: number) => void }[]
let replies: { id: number; rcode: number }[]

beforeEach(() => {
  world = new World([network(RED, "red", "10.1.0.0/24")], [APP, GONE, HOLE], [])
  world.change({ type: "name", id: ZONE.id, value: ZONE })
  sent = []
  replies = []
  zones = new ForwardedZones({
    ...world,
    random: systemRandom,
    hasNamespace: (each) => each !== GONE,
    ask({ netns, server, message }, onAnswer) {
      const { query } = parseQuery(message) as { query: Query }
      sent.push({ netns, server, answer: (rcode) => onAnswer(replyTo(query, "udp", rcode)) })
      return () => {}
    },
  })
})

function ask(name: string, { from = APP, id = 1, zone = ZONE } = {}): void {
  const query = { ...queryFor(name, TYPE.A)!, id }
  zones.forward({ zone, endpointIds: [from.id], query, transport: "udp" }, (reply) =>
    replies.push({ id: u16(reply, 0), rcode: rcodeOf(reply) }),
  )
}

const warnings = () => zones.problems().map(({ message }) => message)
const FAILED = [{ id: 1, rcode: RCODE.serverFailure }]

test("equal queries share one query from the workload's namespace", () => {
  ask("nas.lan", { id: 1 })
  ask("NAS.lan", { id: 2 })
  expect(sent).toMatchObject([{ netns: APP.netns, server: FIRST }])
  sent[0]!.answer(RCODE.ok)
  expect(replies).toEqual([1, 2].map((id) => ({ id, rcode: RCODE.ok })))
})

test("nothing is sent from a namespace that is no longer the workload's", () => {
  ask("nas.lan", { from: GONE })
  expect({ sent, replies }).toEqual({ sent: [], replies: FAILED })
})

test("a query of the zone's own server fails at once, and is reported as a loop", () => {
  ask("nas.lan", { from: HOLE })
  expect({ sent, replies }).toEqual({ sent: [], replies: FAILED })
  expect(warnings()).toEqual([expect.stringContaining("loop")])
})

test("silent servers are reported with the client's failure, and forgotten without queries", async () => {
  ask("nas.lan")
  await world.clock.advance(DNS_FORWARD_TIMEOUT_MS)
  expect({ replies, warnings: warnings().length }).toEqual({ replies: FAILED, warnings: 2 })
  await world.clock.advance(FAILURES_KEPT_MS)
  expect(warnings()).toEqual([])
})

test("a silent server is reported and asked last while another answers", async () => {
  ask("nas.lan")
  await world.clock.advance(400)
  sent[1]!.answer(RCODE.ok)
  ask("tv.lan")
  expect(sent.map(({ server }) => server)).toEqual([FIRST, SECOND, SECOND])
  expect(warnings()).toEqual([`zone lan of red: the server ${FIRST} does not answer (asked for app)`])
})

test("a refusal is reported only while the server answers nothing", () => {
  const counts = [RCODE.refused, RCODE.ok, RCODE.refused].map((rcode, at) => {
    ask(`n${at}.lan`)
    sent.at(-1)!.answer(rcode)
    return warnings().length
  })
  expect(counts).toEqual([1, 0, 0])
})

test("a workload's limit of pending queries covers all its zones", () => {
  for (let at = 0; at < DNS_FORWARDS_PER_CLIENT_MAX; at++) ask(`n${at}.lan`)
  ask("nas.home", { zone: { ...ZONE, id: "other", name: "home" } })
  expect(replies).toEqual(FAILED)
})
