import { describe, expect, test } from "bun:test"
import type { NetworkRecord } from "../../../model/network.ts"
import { specOfOptions } from "../../containers/network-options.ts"
import { creationOf, specOf } from "./network-spec.ts"

const network = { Id: "d", Name: "red", Driver: "ovl", Labels: { a: "b" }, Options: { mtu: "1300" }, Internal: true }
const specWith = (config: object, next: string | null) => specOf({ ...network, IPAM: { Config: [config] } }, next)

describe("a network of `docker network create`", () => {
  test("has its subnet, options, labels and --internal on every host", () => {
    const config = { Subnet: "10.1.0.0/24", Gateway: "10.1.0.9", IPRange: "10.1.0.128/25" }
    const spec = specWith(config, "172.18.0.0/16")
    expect(spec).toMatchObject({ mtu: 1300, internal: true, ipRange: "10.1.0.128/25" })
    const { Labels, Options, Internal, IPAM } = creationOf({ ...spec, id: "r" } as NetworkRecord)
    expect([Labels, Options, Internal, IPAM?.Config]).toEqual([{ a: "b" }, { mtu: "1300" }, true, [config]])
  })

  test.each([
    ["Docker's choice", { Subnet: "172.20.0.0/16", Gateway: "172.20.0.1" }, "172.21.0.0/16", false],
    ["Docker's choice from pools of daemon.json", { Subnet: "10.9.3.0/24", Gateway: "10.9.3.1" }, "10.9.5.0/24", false],
    ["a typed subnet without a gateway", { Subnet: "172.20.0.0/16" }, "172.21.0.0/16", true],
    ["a typed subnet of Docker's pools", { Subnet: "172.28.0.0/16", Gateway: "172.28.0.1" }, "172.18.0.0/16", true],
    ["a typed subnet of another size", { Subnet: "172.18.0.0/24", Gateway: "172.18.0.1" }, "172.19.0.0/16", true],
  ])("keeps only typed subnets: %s", (_, config, next, isKept) => {
    expect(specWith(config, next).subnets?.[0]?.subnet).toBe(isKept ? config.Subnet : undefined)
  })

  test("takes the options of Docker's overlay, and refuses what it would ignore", () => {
    const options = { encrypted: "", multicast: "false", "com.docker.network.driver.overlay.vxlanid_list": "300" }
    expect(specOfOptions(options)).toEqual({ secure: true, multicast: false, vni: 300 })
    expect(() => specOfOptions({ encrypt: "" })).toThrow("option encrypt: unknown")
    expect(() => specOfOptions({ encrypted: "yes" })).toThrow("must be true or false")
    expect(() => specOfOptions({ mtu: "large" })).toThrow("must be a number")
  })
})
