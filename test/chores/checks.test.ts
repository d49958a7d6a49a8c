/**
 * Each check of `make chores` finds nothing on hosts that match its model, and finds the difference to a wrong model.
 */
import { afterAll, beforeAll, expect, test } from "bun:test"
import type { Check } from "./checks/check.ts"
import { health, warnings } from "./checks/health.ts"
import { inside } from "./checks/inside.ts"
import { inventories, leftovers } from "./checks/leftovers.ts"
import { listings } from "./checks/listings.ts"
import { names } from "./checks/names.ts"
import { packets } from "./checks/packets.ts"
import { processes, terminations } from "./checks/processes.ts"
import { framesWithoutSubnet } from "./checks/no-subnet.ts"
import { advance } from "./chore-table.ts"
import { emptyModel, type Model } from "./model.ts"
import { sendProbes } from "./probes.ts"
import { programsOf } from "./programs.ts"
import { Site } from "./site.ts"
import { parseSteps, Step } from "./step.ts"
import { performAndCheck } from "./walk.ts"
import { describeAsRoot } from "../support/needs.ts"

const STEPS = parseSteps(`
  h1: ovl serve
  h2: ovl join
  h1: ovl network create red --subnet=10.65.1.0/24
  h1: ovl network create gold --subnet=none
  h1: ovl run -d --name=w1 --network=red --network=gold --publish=8001:7 --publish=8001:7/udp -- chores-service w1
  h2: ovl run -d --name=w2 --network=red --network=gold -- chores-service w2`)

describeAsRoot("two hosts with a workload each", () => {
  let site: Site
  let model = emptyModel()
  let before: Map<string, string[]>
  beforeAll(async () => {
    site = await Site.start(["h1", "h2"], programsOf())
    before = inventories(site)
    for (const step of STEPS) {
      const { models, problems } = await performAndCheck(site, [model], step)
      expect(problems).toEqual([])
      model = models[0]!
    }
  }, 180_000)
  afterAll(() => site?.close())

  const kindsOf = async (check: Check, wrong: Model) => (await check(site, wrong)).map(({ kind }) => kind)
  /** The model after a step that was not performed. */
  const pretending = (line: string) => advance(model, new Step(line))
  const changed = (change: (copy: Model) => void) => {
    const copy = structuredClone(model)
    change(copy)
    return copy
  }

  test("a connection that gets no answer ends with its round, since it would keep its namespace alive", async () => {
    const { machine } = site.node("h1")
    machine.run("ip netns exec ovl-w1 ip neigh add 10.65.1.99 lladdr 02:00:00:00:00:99 dev eth0")
    const probe = { from: "w1", protocol: "tcp", address: "10.65.1.99", port: 7, isAwaited: false } as const
    const outcomes = await sendProbes(new Map([["w1", machine.file("/run/netns/ovl-w1")]]), [probe])
    const sockets = machine.run("ip netns exec ovl-w1 ss -Htn")
    machine.run("ip netns exec ovl-w1 ip neigh del 10.65.1.99 dev eth0")
    expect([outcomes, sockets]).toEqual([[{ receiver: null, isAnswered: false }], ""])
  })

  test("a step without effect", async () => {
    expect(await kindsOf(listings, pretending("h1: ovl kv put app/a 1"))).toContain("list of keys")
    const stopped = pretending("h2: ovl stop w2")
    expect(await kindsOf(listings, stopped)).toContain("list of endpoints")
    expect(await kindsOf(processes, stopped)).toContain("commands")
    expect(await kindsOf(terminations, stopped)).toContain("no clean end")
    expect(await kindsOf(names, stopped)).toContain("name")
    expect(await kindsOf(warnings, pretending("h1: block-vxlan h2"))).toContain("path warning")
    expect(await kindsOf(health, pretending("h1: stop-daemon"))).toContain("health is not degraded")
  })

  test("packets that must not pass", async () => {
    const removed = await kindsOf(packets, pretending("h1: ovl network rm red --force"))
    expect(removed).toContain("isolation")
    expect(removed).toContain("egress")
    const unpublished = changed(({ workloads }) => Object.assign(workloads[0]!, { port: null }))
    expect(await kindsOf(packets, unpublished)).toContain("published port")
  })

  test("a plain frame of a secure network", async () => {
    const secure = changed(({ networks }) => networks.map((each) => Object.assign(each, { secure: true })))
    expect(await kindsOf(packets, secure)).toContain("plain frame")
    expect(await kindsOf(framesWithoutSubnet, secure)).toContain("plain frame")
  })

  test("a route, an address or a sysctl that differs", async () => {
    const behindRouter = changed(({ networks }) => Object.assign(networks[0]!, { router: "10.65.1.253" }))
    expect((await inside(site, behindRouter))[0]!.text).toBe(
      'w1: missing "default via 10.65.1.253", unexpected "default via egress", unexpected "egress interface"',
    )
    expect(await kindsOf(inside, pretending("h2: change-interface w2 red --delete-address"))).toEqual(["inside"])
    expect(await kindsOf(inside, pretending("h2: ovl exec w2 sysctl -w net.ipv4.ip_default_ttl=9"))).toEqual(["inside"])
  })

  test("packets that are lost", async () => {
    site.node("h2").ovl("exec w2 ip link set lo down")
    site.cluster.underlay.run("ip link set p52 down")
    expect(await kindsOf(packets, model)).toEqual(expect.arrayContaining(["overlay", "loopback", "egress"]))
    expect(await kindsOf(framesWithoutSubnet, model)).toEqual(["wire", "wire"])
  })

  test("what is left at the end", async () => {
    site.node("h2").machine.run("ip route add unreachable 198.51.100.0/24")
    const problems = await leftovers(site, before, STEPS)
    expect(problems.map(({ text }) => text.slice(0, 2))).toEqual(["h2"])
    expect(problems[0]!.text).toContain('unexpected "unreachable 198.51.100.0/24')
  })
})
