import { expect, test } from "bun:test"
import { LinuxError } from "../../linux/errno.ts"
import type { Operation } from "../../model/kernel/operation.ts"
import { operationError, vniTakenError } from "./errors.ts"

const EINVAL = 22
const EOPNOTSUPP = 95
const VXLAN: Extract<Operation, { op: "vxlan-add" }> = {
  op: "vxlan-add",
  ns: "/run/netns/1-0123456789",
  name: "vxlan1",
  vni: 256,
  local: "192.168.1.51",
  port: 4789,
  mac: "06:00:00:00:00:01",
  mtu: 1450,
  master: "br0",
  alias: "ovl:1",
  proxy: true,
}

test("a kernel without vxlan: the error names the module and the kernel option (pain 19)", () => {
  const { code, message, hint } = operationError(
    VXLAN,
    new LinuxError("link add vxlan1", EOPNOTSUPP, "Unknown device type"),
  )
  expect(code).toBe("kernel_unsupported")
  expect(message).toMatch(/vxlan1.*Unknown device type/)
  expect(hint).toContain("modprobe vxlan")
  expect(hint).toContain("CONFIG_VXLAN")
})

test("another program's device with the VNI is named, but never suggested for removal (pain 13)", () => {
  for (const owner of [{ where: "host", device: "flannel.1" }, null]) {
    const { message, hint } = vniTakenError(VXLAN, owner)
    expect(message).toContain(owner ? "in use by flannel.1 in host" : "in use by a device")
    expect(hint).toContain("without --vni")
    expect(hint).not.toMatch(/ip link|remove/)
  }
})

test("an IPv6 address on a device without IPv6", () => {
  const address: Operation = { op: "addr-add", ns: "", name: "br0", address: "fd00::1/64" }
  const { code, message, hint } = operationError(address, new LinuxError("addr add br0", EINVAL))
  expect([code, message]).toEqual(["kernel_unsupported", "ip addr add fd00::1/64 dev br0: the interface has no IPv6"])
  expect(hint).toContain("MTU of 1280")
})
