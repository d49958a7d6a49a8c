/**
 * Filters are run by the kernel, on datagrams between two Unix sockets, and compared with a plain evaluation of the same
 * filter on the frame's fields.
 */
import { afterAll, expect, test } from "bun:test"
import { close } from "../../linux/libc.ts"
import {
  AF_UNIX,
  bind,
  MSG_DONTWAIT,
  recv,
  sendto,
  setSocketFilter,
  SOCK_DGRAM,
  socket,
} from "../../linux/net/sockets.ts"
import { type Ip, ipBytes, parseIp, subnetContains } from "../../model/addresses/ip.ts"
import { PROBE_MARKS, probeFrame } from "../forwarding-probe.ts"
import { compileFilter } from "./compile.ts"
import { conditionOf, vxlanCondition } from "./condition.ts"
import { type Expression, FILTER_TERMS_MAX, filterText, parseFilter, PROTOCOLS, type Side } from "./expression.ts"
import { IS_NO_FORWARDING_PROBE, isOfSeries } from "./forwarding-probes.ts"
import { seededRandom } from "../../../test/support/seed.ts"

const address = new Uint8Array([AF_UNIX, 0, 0, ...new TextEncoder().encode(`ovl-filter-test-${process.pid}`)])
const receiver = socket(AF_UNIX, SOCK_DGRAM, 0)
const sender = socket(AF_UNIX, SOCK_DGRAM, 0)
bind(receiver, address)
afterAll(() => [receiver, sender].forEach(close))

/** How many bytes of each frame the kernel lets through, 0 for those that it drops. */
function passes(program: Uint8Array, frames: readonly Uint8Array[]): number[] {
  setSocketFilter(receiver, program)
  return frames.map((frame) => {
    sendto(sender, frame, address)
    return Math.max(0, recv(receiver, new Uint8Array(4_096), MSG_DONTWAIT))
  })
}

interface Packet {
  type: "ip" | "ip6" | "arp" | "other"
  src: string
  dst: string
  protocol: number
  sport: number
  dport: number
  fragment: number
  options: number
}

const TYPES = { ip: 0x0800, ip6: 0x86dd, arp: 0x0806, other: 0x88b5 }

function frameOf({ type, src, dst, protocol, sport, dport, fragment, options }: Packet): Uint8Array {
  const bytes = new Uint8Array(128)
  const view = new DataView(bytes.buffer)
  view.setUint16(12, TYPES[type])
  if (type === "ip") {
    bytes.set([0x45 + options], 14)
    view.setUint16(20, fragment)
    bytes[23] = protocol
    bytes.set(ipBytes(src), 26)
    bytes.set(ipBytes(dst), 30)
  } else if (type === "ip6") {
    bytes[20] = protocol
    bytes.set(ipBytes(src), 22)
    bytes.set(ipBytes(dst), 38)
  } else if (type === "arp") {
    bytes.set(ipBytes(src), 28)
    bytes.set(ipBytes(dst), 38)
  }
  const at = type === "ip" ? 34 + options * 4 : 54
  if (type === "ip" || type === "ip6") {
    view.setUint16(at, sport)
    view.setUint16(at + 2, dport)
  }
  return bytes
}

function evaluate(expression: Expression, packet: Packet): boolean {
  const { type, protocol, fragment } = packet
  const sides = <T>(side: Side, src: T, dst: T) => (side === "src" ? [src] : side === "dst" ? [dst] : [src, dst])
  switch (expression.kind) {
    case "and":
      return expression.parts.every((part) => evaluate(part, packet))
    case "or":
      return expression.parts.some((part) => evaluate(part, packet))
    case "not":
      return !evaluate(expression.part, packet)
    case "protocol": {
      const isIp = type === "ip" || type === "ip6"
      const rules = { icmp: type === "ip" && protocol === 1, icmp6: type === "ip6" && protocol === 58 }
      const more = { tcp: isIp && protocol === 6, udp: isIp && protocol === 17, ip: type === "ip", ip6: type === "ip6" }
      return { ...rules, ...more, arp: type === "arp" }[expression.protocol]
    }
    case "net":
      if (type === "other") return false
      return sides(expression.side, packet.src, packet.dst).some((ip) =>
        subnetContains(expression.subnet, parseIp(ip)!),
      )
    case "port": {
      const hasPorts = (type === "ip" && (fragment & 0x1fff) === 0) || type === "ip6"
      if (!hasPorts || (protocol !== 6 && protocol !== 17)) return false
      return sides(expression.side, packet.sport, packet.dport).includes(expression.port)
    }
  }
}

type Random = ReturnType<typeof seededRandom>

const IPV4 = ["10.0.0.2", "10.0.0.3", "10.0.1.2", "192.168.1.1"]
const IPV6 = ["fd00::2", "fd00::3", "fd00:0:0:1::2", "2001:db8::1"]
const PORTS = [53, 80, 8_080]

function randomPacket(random: Random): Packet {
  const type = random.pick(["ip", "ip", "ip6", "arp", "other"] as const)
  const addresses = type === "ip6" ? IPV6 : IPV4
  const ports = { sport: random.pick(PORTS), dport: random.pick(PORTS) }
  const fragment = random.pick([0, 0, 0x4000, 0x2000, 0x2001, 185])
  return {
    type,
    src: random.pick(addresses),
    dst: random.pick(addresses),
    protocol: random.pick([1, 6, 17, 58]),
    ...ports,
    fragment,
    options: random.below(3),
  }
}

function randomExpression(random: Random, depth: number): Expression {
  const kind = random.pick(
    depth === 0 ? (["protocol", "net", "port"] as const) : (["and", "or", "not", "net", "port"] as const),
  )
  const side = random.pick(["src", "dst", "either"] as const)
  if (kind === "and" || kind === "or")
    return { kind, parts: Array.from({ length: 2 + random.below(2) }, () => randomExpression(random, depth - 1)) }
  if (kind === "not") return { kind, part: randomExpression(random, depth - 1) }
  if (kind === "port") return { kind, side, port: random.pick(PORTS) }
  if (kind === "protocol") return { kind, protocol: random.pick(PROTOCOLS) }
  const ip: Ip = parseIp(random.pick([...IPV4, ...IPV6]))!
  const bits = ip.family === 4 ? 32 : 128
  const prefix = random.pick([0, 8, 24, 32, 33, 64, 100, 128].filter((each) => each <= bits))
  const hostBits = BigInt(bits - prefix)
  return { kind, side, subnet: { family: ip.family, address: (ip.value >> hostBits) << hostBits, prefix } }
}

test("the kernel decides as a plain evaluation does, also inside VXLAN packets", () => {
  const random = seededRandom()
  const counts = { accepted: 0, rejected: 0 }
  for (let round = 0; round < 400; round++) {
    const expression = randomExpression(random, 3)
    const program = compileFilter(conditionOf(expression), 64)
    const inVxlan = vxlanCondition({
      family: 4,
      port: 4789,
      vnis: [256, 300],
      inner: (at) => conditionOf(expression, at),
    })
    const outerProgram = compileFilter(inVxlan, 4_000)
    const packets = Array.from({ length: 20 }, () => randomPacket(random))
    const expected = packets.map((packet) => evaluate(expression, packet))
    const given = [filterText(expression), packets]
    const frames = packets.map(frameOf)
    expect([given, passes(program, frames)]).toEqual([given, expected.map((yes) => (yes ? 64 : 0))])
    const vni = random.pick([256, 300, 301])
    const whole = frames.map((frame) => encapsulate(frame, vni))
    const expectedOuter = expected.map((yes, index) => (yes && vni !== 301 ? whole[index]!.length : 0))
    expect([given, vni, passes(outerProgram, whole)]).toEqual([given, vni, expectedOuter])
    for (const yes of expected) counts[yes ? "accepted" : "rejected"]++
  }
  expect(Math.min(counts.accepted, counts.rejected)).toBeGreaterThan(500)
})

function encapsulate(frame: Uint8Array, vni: number): Uint8Array {
  const outer = frameOf({
    type: "ip",
    src: "192.168.1.1",
    dst: "192.168.1.2",
    protocol: 17,
    sport: 9,
    dport: 4789,
    fragment: 0,
    options: 0,
  })
  new DataView(outer.buffer).setUint32(46, vni << 8)
  return new Uint8Array([...outer.subarray(0, 50), ...frame])
}

test("filters in the words of pcap-filter(7)", () => {
  const hosts: Record<string, string[]> = { web: ["10.0.0.2", "fd00::2"] }
  const text = (given: string) => filterText(parseFilter(given, (name) => hosts[name] ?? null))
  expect(text("tcp port 80 and not host 10.0.0.2")).toBe("((tcp and port 80) and not net 10.0.0.2/32)")
  expect(text("!(udp||dst net 10.0.0.0/8)")).toBe("not (udp or dst net 10.0.0.0/8)")
  expect(text("host web")).toBe("(net 10.0.0.2/32 or net fd00::2/128)")
  expect(text(text("src web and ip6"))).toBe(text("src web and ip6"))
})

test.each([
  ["icmp or arp && src 10.0.0.3", "((icmp or arp) and src net 10.0.0.3/32)"],
  ["tcp and port 80 or udp and ip", "(((tcp and port 80) or udp) and ip)"],
  ["dst port 53/udp or 80/tcp", "((udp and dst port 53) or (tcp and dst port 80))"],
  ["tcp dst port 80 or 443", "((tcp and dst port 80) or (tcp and dst port 443))"],
  ["not host 10.0.0.2 and 10.0.0.3", "(not net 10.0.0.2/32 and net 10.0.0.3/32)"],
  ["port 80 and not (81 or 82)", "(port 80 and not (port 81 or port 82))"],
  ["src port 80 and (dst port 81) or 82", "((src port 80 and dst port 81) or src port 82)"],
])("%s means what it means to tcpdump", (given, meaning) => {
  expect(filterText(parseFilter(given))).toBe(meaning)
})

test("terms are counted as in the text that other nodes receive", () => {
  for (const term of ["tcp port 80", "host web"]) {
    const parse = (times: number) => parseFilter(Array(times).fill(term).join(" or "), () => ["10.0.0.2", "fd00::2"])
    expect(() => parseFilter(filterText(parse(FILTER_TERMS_MAX / 2)))).not.toThrow()
    expect(() => parse(FILTER_TERMS_MAX / 2 + 1)).toThrow(`more than ${FILTER_TERMS_MAX} terms`)
  }
})

test("a wrong filter names the wrong word", () => {
  const errors = ["port http", "tcp and", "host nobody", "(icmp", "icmp icmp", "colour", "net", ""].map((given) => {
    try {
      return filterText(parseFilter(given))
    } catch (error) {
      return (error as Error).message
    }
  })
  expect(errors).toEqual([
    'filter: port "http" is not a number from 1 to 65535',
    "filter: it ends too early",
    'filter: host "nobody" is neither an address nor a workload',
    "filter: a parenthesis is not closed",
    'filter: unexpected "icmp"',
    'filter: unknown word "colour"',
    "filter: net needs a value",
    "filter: it ends too early",
  ])
})

test("the longest filter fits into a program of the kernel", () => {
  const text = Array(FILTER_TERMS_MAX).fill("host fd00::2").join(" or ")
  const program = compileFilter(conditionOf(parseFilter(text)), 64)
  const packet = { protocol: 6, sport: 1, dport: 1, fragment: 0, options: 0 }
  const frames = ["fd00::2", "fd00::4"].map((dst) => frameOf({ type: "ip6", src: "fd00::3", dst, ...packet }))
  expect(passes(program, frames)).toEqual([64, 0])
  expect(() => parseFilter(`${text} or tcp`)).toThrow(`more than ${FILTER_TERMS_MAX} terms`)
})

const MACS = { from: "02:00:00:00:00:01", to: "02:00:00:00:00:02" }

test.each(["tcp", "udp"] as const)("the filter of a series of %s probes passes no other probe", (protocol) => {
  const fields = {
    protocol,
    mark: PROBE_MARKS.stopped,
    from: "192.0.2.2",
    to: "192.0.2.1",
    sourcePort: 61_000,
    port: 53,
  }
  const frames = [0xfedc_ba01, 0xfedc_bb01].map((nonce) => probeFrame(MACS, { ...fields, nonce }))
  expect(passes(compileFilter(isOfSeries(0xfedc_ba98), 20), frames)).toEqual([20, 0])
})

test.each(["192.0.2.1", "2001:db8::1"])("a filter that hides probes passes an empty datagram to %s", (to) => {
  const fields = { mark: PROBE_MARKS.inHost, nonce: 1, from: to, to, sourcePort: 61_000, port: 53 }
  const probe = probeFrame(MACS, { ...fields, protocol: "udp" })
  const empty = probe.subarray(0, -8)
  expect(passes(compileFilter(IS_NO_FORWARDING_PROBE, 128), [probe, empty])).toEqual([0, empty.length])
})
