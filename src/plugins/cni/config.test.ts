/** The parser of CNI configurations, with the forms of several runtimes and with damaged ones. */
import { expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import {
  namesOf,
  parseArgs,
  parseConfig,
  PORT_RANGES_MAX,
  publishedPorts,
  requestedAddresses,
  requestedAliases,
  requestedBandwidth,
} from "./config.ts"
import { CniError, readEnvironment } from "./protocol.ts"
import { seededRandom } from "../../../test/support/seed.ts"

const FULL = {
  cniVersion: "1.0.0",
  name: "red",
  type: "ovl",
  network: "red",
  capabilities: { ips: true },
  runtimeConfig: {
    ips: ["10.65.10.9/24", "fd00::9/64"],
    mac: "02:00:00:00:00:09",
    portMappings: [
      { hostPort: 8080, containerPort: 80, protocol: "tcp" },
      { hostPort: 8081, containerPort: 81, protocol: "TCP", hostIP: "0.0.0.0" },
      { hostPort: 53, containerPort: 53, protocol: "udp", hostIP: "127.0.0.1" },
      { hostPort: 0, containerPort: 9000 },
    ],
    dns: { servers: ["192.0.2.1"], searches: ["x"], options: ["ndots:1"] },
    aliases: { red: ["db"] },
    bandwidth: { IngressRate: 8_000, IngressBurst: 8_000_000, EgressRate: 0, EgressBurst: 0 },
  },
  prevResult: { cniVersion: "1.0.0", interfaces: [{ name: "lo" }], ips: [{ address: "10.0.0.1/8", interface: 0 }] },
  "cni.dev/valid-attachments": [{ containerID: "a", ifname: "eth0" }],
}

test("consecutive ports become a range, ports without a host port are left out", () => {
  expect(publishedPorts(parseConfig(FULL))).toEqual([
    { protocol: "tcp", address: null, hostPort: 8080, port: 80, count: 2 },
    { protocol: "udp", address: "127.0.0.1", hostPort: 53, port: 53, count: 1 },
  ])
})

test("ports are joined in any order; too many separate ones are refused", () => {
  const portsOf = (numbers: number[]) => {
    const portMappings = numbers.flatMap((n) =>
      ["tcp", "udp"].map((protocol) => ({ hostPort: n, containerPort: n, protocol })),
    )
    return publishedPorts(parseConfig({ name: "red", runtimeConfig: { portMappings } }))
  }
  expect(portsOf([12, 10, 14, 11, 11]).map(({ protocol, port, count }) => `${protocol} ${port}+${count}`)).toEqual([
    "tcp 10+3",
    "tcp 14+1",
    "udp 10+3",
    "udp 14+1",
  ])
  expect(() => portsOf(Array.from({ length: PORT_RANGES_MAX }, (_, n) => 2 * n + 1))).toThrow("the maximum is")
})

test("aliases are a list, or lists by the configuration's name", () => {
  const aliasesOf = (aliases: unknown, name = "red") =>
    requestedAliases(parseConfig({ name, runtimeConfig: { aliases } }))
  expect(aliasesOf(["www"])).toEqual(["www"])
  expect(aliasesOf({ red: ["db"], green: null })).toEqual(["db"])
  expect(aliasesOf({ red: ["db"] }, "constructor")).toEqual([])
})

test("limits come from the configuration, else from the runtime", () => {
  const bandwidthOf = (fields: object) => requestedBandwidth(parseConfig({ ...FULL, ...fields }))
  expect(bandwidthOf({})).toEqual({ ingress: { rateBytes: 1_000, burstBytes: 1_000_000 } })
  expect(bandwidthOf({ egressRate: 800 })).toEqual({ egress: { rateBytes: 100, burstBytes: 65_549 } })
  expect(bandwidthOf({ runtimeConfig: { bandwidth: {} } })).toBeUndefined()
})

test("addresses come from the configuration, else from the arguments", () => {
  const none = new Map<string, string>()
  const config = parseConfig(FULL)
  expect(requestedAddresses(config, none)).toEqual({ ip: "10.65.10.9", ip6: "fd00::9", mac: "02:00:00:00:00:09" })
  const bare = parseConfig({ name: "red" })
  const args = parseArgs("IgnoreUnknown=1;IP=10.65.10.7;MAC=02:00:00:00:00:07;;x;=y")
  expect(requestedAddresses(bare, args)).toEqual({ ip: "10.65.10.7", mac: "02:00:00:00:00:07" })
  expect(() => requestedAddresses(bare, parseArgs("IP=10.0.0.1,10.0.0.2"))).toThrow("two addresses of IPv4")
})

test("names from the arguments of Kubernetes and Nomad", () => {
  expect(namesOf(parseArgs("K8S_POD_NAME=web-0;K8S_POD_NAMESPACE=shop"), "c1")).toEqual({
    names: ["web-0", "web-0.shop"],
    uniqueName: "web-0.shop",
    aliases: ["web-0.shop"],
  })
  const nomad = "NOMAD_ALLOC_ID=0123456789;NOMAD_GROUP_NAME=api;NOMAD_JOB_ID=shop"
  expect(namesOf(parseArgs(nomad), "c1")).toEqual({ names: ["api-01234567"], aliases: ["api", "api.shop"] })
  expect(namesOf(parseArgs(""), "default-web")).toEqual({ names: ["web"], aliases: [] })
})

/** Replaces parts of a value at random. */
function damaged(value: unknown, random: () => number): unknown {
  const junk = [null, "", 0, -1, 1e99, true, [], {}, "10.0.0.1/99", "\u0000", [null], { a: 1 }, "9".repeat(99)]
  if (random() < 0.12) return junk[Math.floor(random() * junk.length)]
  if (Array.isArray(value)) return value.map((each) => damaged(each, random))
  if (typeof value !== "object" || value === null) return value
  return Object.fromEntries(Object.entries(value).map(([key, each]) => [key, damaged(each, random)]))
}

test("damaged input is used or refused with an error for the user", () => {
  const generator = seededRandom()
  const random = () => generator.next()
  let refused = 0
  for (let round = 0; round < 5_000; round++) {
    try {
      const config = parseConfig(damaged(FULL, random))
      publishedPorts(config)
      requestedBandwidth(config)
      requestedAddresses(config, parseArgs(String(damaged("IP=1;MAC=2", random))))
    } catch (error) {
      if (!(error instanceof OvlError)) throw error
      refused++
    }
    const env = damaged({ CNI_COMMAND: "ADD", CNI_CONTAINERID: "a", CNI_IFNAME: "eth0", CNI_NETNS: "/x" }, random)
    const texts = Object.entries(Object(env) as object).map(([key, value]) => [key, String(value)])
    try {
      readEnvironment(Object.fromEntries(texts) as Record<string, string>)
    } catch (error) {
      if (!(error instanceof CniError)) throw error
    }
  }
  expect(refused).toBeGreaterThan(500)
  expect(refused).toBeLessThan(5_000)
})
