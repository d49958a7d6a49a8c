/**
 * Random changes of a closed network's rules and members. After each, every connection is tried and compared with a
 * model.
 */
import { expect } from "bun:test"
import { type Client, createClient } from "../../src/client/client.ts"
import type { KernelView } from "../../src/model/kernel/kernel-view.ts"
import { FAST_PATH_TABLE } from "../../src/model/kernel/fast-path.ts"
import type { TestNode } from "./cluster.ts"
import { type MatrixMember, matrixPorts, passingConnections } from "./connection-matrix.ts"
import type { SeededRandom } from "./seeded-random.ts"

interface Member extends MatrixMember {
  node: TestNode
  /** The last part of its addresses. */
  host: number
  alias: string
  tier: string
}

type Rule = { from: string; to: string; ports: string[] }

/** Few, so that addresses and names are used again. */
const HOSTS = [2, 3, 4, 5, 6, 7]
const NAMES = ["a", "b", "c", "d", "e", "f"]
/** Linux gives no client a port above 60,999. */
const PORT_NUMBERS = [80, 81, 62_000]
const RULE_PORTS = ["80/tcp", "81/tcp", "80/udp", "79-81/udp", "81-62000/tcp", "62000/udp", "icmp"]
const addressesAt = (host: number) => [`10.66.0.${host}`, `fd00:66::${host}`]
/** With the addresses that each stands for. */
const RANGES: Record<string, (string | undefined)[]> = {
  "10.66.0.3": ["10.66.0.3"],
  "fd00:66::2": ["fd00:66::2"],
  "10.66.0.4/30": [4, 5, 6, 7].map((host) => addressesAt(host)[0]),
  "fd00:66::/126": [2, 3].map((host) => addressesAt(host)[1]),
}
const SELECTORS = [...NAMES, "any", "g0", "g1", "svc", "svc", "label:tier=x", "label:tier=y", ...Object.keys(RANGES)]

/** The model. The service `svc` has the members of tier x, and its port 80/tcp leads to 81. */
function isAllowed({ from, to, ports }: Rule, hasService: boolean, ends: [Member, Member], at: number, tried: string) {
  const selects = (text: string, { name, alias, tier, addresses }: Member) =>
    ["any", name, alias, `label:tier=${tier}`, hasService && tier === "x" && "svc"].includes(text) ||
    RANGES[text]?.includes(addresses[at])
  const covers = (port: string) => {
    const [range, protocol] = (hasService && to === "svc" && port === "80/tcp" ? "81/tcp" : port).split("/")
    const [first, last = first] = range!.split("-").map(Number)
    return port === "icmp"
      ? tried === port
      : tried.endsWith(protocol!) && first! <= parseInt(tried, 10) && parseInt(tried, 10) <= last!
  }
  return selects(from, ends[0]) && selects(to, ends[1]) && (ports.length === 0 || ports.some(covers))
}

export class RuleWalk {
  readonly #members: Member[] = []
  readonly #rules = new Map<string, Rule>()
  #hasService = false
  #isClosed = true
  readonly #history: string[] = []
  /** Connections that were tried. */
  readonly counts = { passed: 0, refused: 0 }

  /** Creates the network `walk`; `options` are further ones of `network create`. */
  constructor(
    private readonly nodes: readonly TestNode[],
    private readonly random: SeededRandom,
    options = "",
  ) {
    nodes[0]!.ovl(`network create walk --closed --internal --subnet 10.66.0.0/24 --subnet fd00:66::/64 ${options}`)
  }

  async run(steps: number, { restarts = 0 } = {}): Promise<void> {
    while (this.#members.length < 4) await this.#addMember()
    while (this.#rules.size < 4) await this.#addRule()
    for (let step = 0; step < steps; step++) {
      const members = this.#members.length
      const rules = this.#rules.size
      const weights = {
        addRule: 6,
        removeRule: rules / 2,
        service: 2,
        close: this.#isClosed ? 0.5 : 20,
        restart: restarts,
        addMember: HOSTS.length - members,
        removeMember: members - 2,
      }
      await this.#steps[this.random.weighted(weights)]()
      this.#compare()
    }
    for (const node of new Set(this.#members.map(({ node }) => node))) {
      const { rows } = node.get<{ kernel: KernelView }>("networks/walk?kernel=true").kernel
      expect(rows.filter(({ state }) => state !== "ok")).toEqual([])
      const hasFastPath = (this.#isClosed || this.#hasService) && node.machine.env.OVL_SHORTCUT !== "off"
      expect(rows.some(({ found }) => found?.includes(FAST_PATH_TABLE))).toBe(hasFastPath)
      expect(node.daemon!.stderr).not.toContain("shortcut removed")
    }
  }

  readonly #steps = {
    addRule: () => this.#addRule(),
    addMember: () => this.#addMember(),
    removeRule: async () => {
      const id = this.random.pick([...this.#rules.keys()])
      this.#ovl(`rule rm ${id}`)
      this.#rules.delete(id)
    },
    removeMember: async () => {
      const [{ node, name }] = this.#members.splice(this.random.below(this.#members.length), 1) as [Member]
      this.#history.push(`rm ${name}`)
      await clientOf(node).removeWorkload(name, { force: true })
    },
    service: async () => {
      this.#hasService = !this.#hasService
      const create = "create svc --network walk --select label:tier=x --port 80:81 --check none"
      this.#ovl(`service ${this.#hasService ? create : "rm svc"}`)
    },
    close: async () => {
      this.#isClosed = !this.#isClosed
      this.#ovl(`network update walk ${this.#isClosed ? "--closed" : "--open"}`)
    },
    restart: async () => {
      const node = this.random.pick(this.nodes.slice(1))
      this.#history.push(`kill and start ${node.name}`)
      await node.resume()
    },
  }

  #ovl(line: string): void {
    this.#history.push(line)
    this.random.pick(this.nodes).ovl(line)
  }

  async #addRule(): Promise<void> {
    const { random } = this
    const rule = {
      from: random.pick(SELECTORS),
      to: random.pick(SELECTORS),
      ports: random.sample(RULE_PORTS, random.below(3)),
    }
    const { id } = await clientOf(random.pick(this.nodes)).create("rules", { network: "walk", ...rule })
    this.#history.push(`rule add ${JSON.stringify(rule)}: ${id}`)
    this.#rules.set(id, rule)
  }

  async #addMember(): Promise<void> {
    const { random } = this
    const name = random.pick(NAMES.filter((each) => !this.#members.some(({ name }) => name === each)))
    const host = random.pick(HOSTS.filter((each) => !this.#members.some(({ host }) => host === each)))
    const node = random.pick(this.nodes)
    const alias = random.pick(["g0", "g1"])
    const tier = random.pick(["x", "y", "z"])
    const addresses = addressesAt(host)
    const line = `run -d --network walk --name ${name} --alias ${alias} --label tier=${tier}`
    this.#history.push(`${node.name}: ${line} at ${host}`)
    node.ovl(`${line} --ip ${addresses[0]} --ip6 ${addresses[1]}`)
    this.#members.push({ name, netns: node.machine.file(`/run/netns/ovl-${name}`), addresses, node, host, alias, tier })
  }

  #compare(): void {
    const expected: string[] = []
    const pairs = this.#members.flatMap((from) => this.#members.map((to): [Member, Member] => [from, to]))
    for (const ends of pairs.filter(([from, to]) => from !== to))
      for (const [at, address] of ends[1].addresses.entries())
        for (const port of matrixPorts(PORT_NUMBERS)) {
          const allows = (rule: Rule) => isAllowed(rule, this.#hasService, ends, at, port)
          const passes = !this.#isClosed || this.#rules.values().some(allows)
          if (passes) expected.push(`${ends[0].name} ${address} ${port}`)
          this.counts[passes ? "passed" : "refused"]++
        }
    // The second time, a fast path has learned from the first.
    for (let round = 0; round < 2; round++) {
      const found = passingConnections(this.#members, PORT_NUMBERS, expected.length)
      expect(found, this.#history.join("\n")).toEqual(expected.sort())
    }
  }
}

function clientOf(node: TestNode): Client {
  return createClient({ socket: node.machine.file("/run/ovl/ovl.sock") })
}
