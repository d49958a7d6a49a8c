/** The contract of `Kernel` for this machine's kernel, in namespaces of the test. */
import { beforeAll, describe, expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { randomBytes } from "node:crypto"
import { mkdirSync } from "node:fs"
import { LinuxKernel } from "../../src/kernel/linux-kernel.ts"
import { availableImplementation } from "../../src/kernel/tunnel/wireguard.ts"
import {
  createPinnedNamespace,
  deleteNamespace,
  ensureNamespaceDirectory,
  withNamespace,
} from "../../src/linux/namespaces.ts"
import { hiddenNamespace } from "../../src/model/kernel/dataplane.ts"
import { RED } from "../../src/overlay/fixture.ts"
import { addNetwork } from "../../src/overlay/operations.ts"
import { run } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until, untilSync } from "../support/wait.ts"
import { kernelContract, type KernelHarness } from "./kernel.ts"

/** All observable state: names, rules, mounts and forwarding settings. */
function snapshot(): string {
  const shell =
    "ip -br link | awk '{print $1}' | sort; ls /run/netns; iptables-save | grep -v '^#'; grep '/run' /proc/self/mounts | sort;" +
    "grep -H . /proc/sys/net/ipv4/conf/*/forwarding; cat /proc/sys/net/ipv4/ip_forward; find /run/ovl-* | sort"
  return run(["sh", "-c", shell])
}

describeAsRoot("on the real kernel", () => {
  // The kernel under test works in this process, so the runner's sandbox is its host.
  beforeAll(() => {
    run(["sh", "-ec", "ip link add up0 up type veth peer up1; ip link set up1 up; ip addr add 192.168.1.51/24 dev up0"])
    ensureNamespaceDirectory("/run/netns")
  })

  describe("a VNI in use", () => {
    const NS = hiddenNamespace(RED)
    const base = {
      networkId: RED,
      netns: NS,
      vni: 256,
      vtep: "192.168.1.51",
      port: 4789,
      mtu: 1450,
      bridge: { mac: "02:42:0a:41:0a:01", addresses: ["10.65.10.1/24"] },
      vxlan: { mac: "06:00:00:00:00:01" },
      ipv6: false,
      multicast: false,
      peers: new Map(),
      flood: new Set<string>(),
    }
    const inKernel = (use: (kernel: LinuxKernel) => void) => {
      const kernel = new LinuxKernel({ stateFile: "/run/vni/kernel.json" })
      use(kernel)
      kernel.close()
    }

    test("by ovl's own device in an unpinned namespace that a process holds (pain 13)", async () => {
      inKernel((kernel) => kernel.apply(addNetwork(base), "all-or-nothing"))
      const holder = withNamespace(NS, () => Bun.spawn(["sleep", "60"]))
      // Until its exec, the child also holds the descriptors of this process.
      await until(() => readFileSync(`/proc/${holder.pid}/comm`, "utf8") === "sleep\n")
      deleteNamespace(NS)
      inKernel((kernel) => {
        kernel.apply(addNetwork(base), "all-or-nothing")
        expect(kernel.observeNetwork(NS)?.vxlan?.vni).toBe(256)
        kernel.purge()
      })
      holder.kill()
      await holder.exited
    })

    test("by a namespace that is being destroyed: the error says so until the VNI is free", () => {
      inKernel((kernel) => kernel.apply(addNetwork(base), "all-or-nothing"))
      deleteNamespace(NS)
      inKernel((kernel) => {
        untilSync(() => {
          try {
            kernel.apply(addNetwork(base), "all-or-nothing")
            return true
          } catch (error) {
            expect(error).toMatchObject({
              code: "vni_taken_on_host",
              message: expect.stringContaining("being removed"),
            })
            return false
          }
        })
        expect(kernel.observeNetwork(NS)?.vxlan?.vni).toBe(256)
        kernel.purge()
      })
    })

    test("by another program in a namespace: the error names the place (pain 13)", () => {
      createPinnedNamespace("/run/netns/theirs")
      run("ip link add vx9 netns theirs type vxlan id 256 dstport 4789 local 192.168.1.51")
      inKernel((kernel) => {
        expect(() => kernel.apply(addNetwork(base), "all-or-nothing")).toThrow(
          expect.objectContaining({
            code: "vni_taken_on_host",
            message: expect.stringContaining("in use by vx9 in /run/netns/theirs"),
          }),
        )
        expect(kernel.listHiddenNamespaces()).toEqual([])
      })
      run("ip -n theirs link del vx9")
      deleteNamespace("/run/netns/theirs")
    })
  })

  test("the path MTU is the route's, else the device's", () => {
    const kernel = new LinuxKernel({ stateFile: "/run/ways.json" })
    const mtuTo = (to: string, from = "192.168.1.51") => kernel.pathMtu(from, to)
    run("ip link set up0 mtu 9000")
    expect(mtuTo("192.168.1.52")).toEqual({ mtu: 9000, refused: null })
    run("ip link set up0 mtu 1500")
    run("ip route add 192.168.1.53/32 dev up0 mtu 1400")
    expect([mtuTo("192.168.1.52"), mtuTo("192.168.1.53")]).toEqual([
      { mtu: 1500, refused: null },
      { mtu: 1400, refused: null },
    ])
    expect([mtuTo("203.0.113.1"), mtuTo("192.168.1.51"), mtuTo("192.168.1.52", "192.168.1.99")]).toEqual([
      null,
      null,
      null,
    ])
    run("ip -6 addr add fd00:1::51/64 dev up0 nodad")
    run("ip -6 route add fd00:1::53/128 dev up0 mtu 1380")
    expect([mtuTo("fd00:1::52", "fd00:1::51"), mtuTo("fd00:1::53", "fd00:1::51")]).toEqual([
      { mtu: 1500, refused: null },
      { mtu: 1380, refused: null },
    ])
    kernel.close()
    for (const undo of ["-4 route del 192.168.1.53/32", "-6 route del fd00:1::53/128", "-6 addr del fd00:1::51/64"])
      run(`ip ${undo} dev up0`)
  })

  kernelContract("linux", linuxHost, availableImplementation() ? null : "needs WireGuard")
})

function linuxHost(): KernelHarness {
  // The run directory belongs to the daemon: it exists beforehand, and `Kernel` must not remove it.
  const runDirectory = `/run/ovl-${randomBytes(4).toString("hex")}`
  mkdirSync(runDirectory)
  const kernel = new LinuxKernel({ stateFile: `${runDirectory}/kernel.json` })
  const others = new LinuxKernel({ stateFile: "/run/others.json" })
  const workloads = new Set<string>()
  const vxlans = new Set<string>()
  const removeWorkload = (path: string) => {
    deleteNamespace(path)
    workloads.delete(path)
  }
  return {
    kernel,
    addWorkload: (path) => {
      createPinnedNamespace(path)
      workloads.add(path)
    },
    removeWorkload,
    addForeignVxlan: (name, vni) => {
      run(`ip link add ${name} type vxlan id ${vni} dstport 4789 local 192.168.1.51`)
      vxlans.add(name)
    },
    disturb: (operation) => others.apply([operation], "best-effort"),
    flushRules: () => run("iptables -F OVL-INPUT"),
    snapshot,
    close: () => {
      kernel.purge()
      for (const path of [...workloads]) removeWorkload(path)
      for (const name of vxlans) Bun.spawnSync(["ip", "link", "del", name])
      kernel.close()
      others.close()
    },
  }
}
