import { expect, test } from "bun:test"
import { mistakesOf } from "../file/fixture.ts"
import { readLabFile } from "../file/read.ts"
import type { LabState } from "../saved-state.ts"
import { firstServer, qualifiedName } from "../topology.ts"
import type { ObservedPart } from "./parts.ts"
import { savedParts, partsAfterUp, planParts } from "./plan-parts.ts"
import { renderClusterStep } from "./steps.ts"

const fileWith = (services: string, more = "") => `name: lab
nodes: { n1: }
networks:
  red:
    subnet: [10.65.10.0/24, "fd00:65::/64"]
    services: { ${services} }
workloads:
  a: { node: n1, network: red, ports: ["9000:80"], labels: { version: 1.10 } }
${more}`
const WEB = `web: { port: [80, 53/udp], check: "http:/", interval: 1s, publish: "8080:80" }`
const LAB = readLabFile("f", fileWith(WEB))
const SAVED: LabState = { topology: LAB, nodes: [], networks: [], workloads: [], tenants: [], ...savedParts(LAB, null) }
const RUNNING = { ...partsAfterUp(LAB).service![0]!, vips: ["10.65.10.254", "fd00:65::ff"] }
const BY_HAND = { ...RUNNING, name: "mine" }

function commands(services: string, live: ObservedPart<"service">[], outdated: string[] = []): string[] {
  const wanted = readLabFile("f", fileWith(services))
  const steps = planParts({ before: SAVED, wanted, outdated, leaving: new Set() }, { service: live })
  return steps.map((step) => renderClusterStep(wanted, firstServer(wanted), step).split(" -- ovl service ")[1]!)
}

test("a service is created with its defaults, and is then left alone", () => {
  expect(commands(WEB, [])).toEqual([
    "create web --network red --port 80/tcp --port 53/udp --select web --check http:/ --interval 1000ms --publish 8080:80",
  ])
  expect(commands(WEB, [RUNNING, BY_HAND])).toEqual([])
})

test("an update resets the keys that the file has lost, and sets an address only if the file has one", () => {
  expect(commands("web: { port: 53/udp, vip: 10.65.10.99 }", [RUNNING])).toEqual([
    "update web.red --port 53/udp --select web --check none --interval 2000ms --vip 10.65.10.99 --unpublish",
  ])
})

test("an update ends the options that the file has lost", () => {
  const [update] = commands(WEB, [{ ...RUNNING, affinity: "client", checkTimeoutMs: 5_000, checkFailures: 3 }])
  expect(update).toContain("--check-timeout 0ms --check-failures 1 --affinity none")
})

test("only the lab's own services are removed, and one made by hand keeps its network", () => {
  expect(commands("", [RUNNING, BY_HAND])).toEqual(["rm web.red"])
  expect(commands(WEB, [RUNNING], ["red"]).map((line) => line.split(" ")[0])).toEqual(["rm", "create"])
  expect(() => commands(WEB, [RUNNING, BY_HAND], ["red"])).toThrow("its service mine is not in the file")
})

test("a service is replaced if the file gives its address or published port to another, which is created first", () => {
  const verbs = (services: string) => commands(services, [RUNNING]).map((line) => line.split(" ", 2).join(" "))
  expect(verbs(`${WEB}, api: { port: 80, vip: 10.65.10.254 }`)).toEqual(["rm web.red", "create api", "create web"])
  expect(verbs('api: { port: 80, publish: "8080:80" }, web: { port: 80 }')[0]).toBe("rm web.red")
  const onWorkload = { ...RUNNING, vips: [LAB.workloads[0]!.address!] }
  expect(commands(WEB, [onWorkload])[0]).toBe("rm web.red")
})

test("a mistyped service in an expectation, and labels in another form, are reported with the right one", () => {
  expect(mistakesOf(fileWith(WEB, "expect: [a reaches wbe]"))[0]).toContain("did you mean web?")
  const withLabels = (labels: string) => mistakesOf(fileWith(WEB).replace("{ version: 1.10 }", labels))[0]
  expect(withLabels("[app=web]")).toContain("write `labels: {app: web}`")
  expect(withLabels('{ "": web }')).toContain("a key has 1 to")
})

test("a workload gets no address of a service, and its labels keep their text", () => {
  const [workload] = readLabFile("f", fileWith("web: { port: 80, vip: 10.65.10.2 }")).workloads
  expect(workload).toMatchObject({ address: "10.65.10.3", labels: { version: "1.10" } })
})

test("an expectation names a service by name or address, by default at its first port", () => {
  const lines = "expect: [a reaches a, a reaches a.red udp 53, a reaches 10.65.10.9]"
  const lab = readLabFile("f", fileWith("a: { port: 80, vip: 10.65.10.9 }", lines))
  const service = qualifiedName(lab.services![0]!)
  expect(lab.expect).toMatchObject([80, 53, 80].map((number) => ({ service, port: { number } })))
})

test.each([
  ["web: { prot: 80 }", "unknown key prot: did you mean port?"],
  ["web: { port: 70000 }", "ports are from 1 to 65535"],
  ["web: { port: 80, interval: soon }", "the interval soon is not a duration"],
  ["web: { port: 80, interval: 2 }", "write 500ms or 2s"],
  ["web: { port: 80, check: /health }", "write tcp, none, or http:/PATH"],
  ["web: { port: 80, publish: 8080 }", "HOST"],
  ["web: { port: 80, select: app=web }", "a label is written label:KEY=VALUE"],
  ["web: { port: 80, vip: 10.9.9.9 }", "outside the subnet 10.65.10.0/24"],
  ["web: { port: 80, vip: 10.65.10.1 }", "is used by the gateway"],
  ["web: { port: 80, vip: [10.65.10.8, 10.65.10.9] }", "one address of each family"],
  ['web: { port: 80, publish: "9000:80" }', "already published by a"],
  ["web: { port: 80 }, Web: { port: 80 }", "the name is used by web"],
])("the mistake in %s is reported with its line", (services, why) => {
  expect(mistakesOf(fileWith(services))).toEqual([expect.stringMatching(/^6:\d+ networks\.red\.services\./)])
  expect(mistakesOf(fileWith(services))[0]).toContain(why)
})
