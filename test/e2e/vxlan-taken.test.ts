/**
 * Hosts on which a VXLAN device cannot be created because its VNI is in use or a capability is missing. The error names the
 * cause, nothing is left, and it works when the cause is gone.
 */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { hiddenNamespaces, links } from "../support/kernel-view.ts"
import type { Background } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"

const VXLAN = "type vxlan id 256 dstport 4789 local 192.168.1.51"

describeAsRoot("a VXLAN device that cannot be created", () => {
  let cluster: TestCluster
  let one: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"] })
    one = cluster.node("n1")
    one.ovl("network create red --subnet 10.65.10.0/24 --vni 256")
    one.machine.run("ip netns add guest")
  })
  afterAll(() => cluster.close())

  const attach = () => one.try("--json attach --network red --netns guest --name guest")
  const refusal = () => {
    const { status, stderr } = attach()
    const { error } = JSON.parse(stderr) as { error: { code: string; message: string; hint: string } }
    return { status, ...error }
  }
  /** The attach fails with the owner's name and leaves nothing; it works after `remove`. */
  const refusedUntilRemoved = (owner: string, remove: string) => {
    const { status, code, message } = refusal()
    expect([status, code]).toEqual([4, "vni_taken_on_host"])
    expect(message).toContain(`VNI 256, UDP port 4789: in use by ${owner}`)
    expect(hiddenNamespaces(one)).toEqual([])
    expect(links(one, "guest").map(({ ifname }) => ifname)).toEqual(["lo"])
    expect(one.json<unknown[]>("endpoint ls")).toEqual([])
    one.machine.sh(remove)
    attachedAndDetached()
  }
  const attachedAndDetached = () => {
    expect(attach().stderr).toBe("")
    expect(links(one, one.hidden("red")).map(({ ifname }) => ifname)).toContain("vxlan1")
    one.ovl("detach guest")
  }
  const holding = async (netns: string): Promise<Background> => {
    const holder = one.machine.start(["ip", "netns", "exec", netns, "sh", "-c", "echo held; exec sleep 60"])
    await holder.waitForOutput("held")
    return holder
  }

  test("a device of another overlay on the host is named and not changed (pain 13) (pain 14)", () => {
    one.machine.run(`ip link add flannel.256 ${VXLAN}`)
    const before = links(one, null).find(({ ifname }) => ifname === "flannel.256")
    refusedUntilRemoved("flannel.256 in host", "ip link del flannel.256")
    expect(before?.linkinfo?.info_kind).toBe("vxlan")
  })

  test("a device in a named namespace (pain 13)", () => {
    one.machine.sh(`ip netns add theirs; ip link add vx9 netns theirs ${VXLAN}`)
    refusedUntilRemoved("vx9 in /run/netns/theirs", "ip -n theirs link del vx9")
    one.machine.run("ip netns del theirs")
  })

  test("a device in a namespace that only a process holds (pain 13)", async () => {
    one.machine.sh(`ip netns add theirs; ip link add vx9 netns theirs ${VXLAN}`)
    const holder = await holding("theirs")
    one.machine.run("ip netns del theirs")
    const namespace = `/proc/${holder.innerPid}/ns/net`
    refusedUntilRemoved(`vx9 in ${namespace}`, `nsenter --net=${namespace} ip link del vx9`)
    holder.signal("SIGKILL")
    await holder.ended
  })

  test("a device of ovl in a deleted namespace is removed automatically (pain 13)", async () => {
    one.ovl("attach --network red --netns guest --name guest")
    const hidden = one.hidden("red")
    await one.stop("SIGKILL")
    const holder = await holding(hidden)
    one.machine.run(`ip netns del ${hidden}`)
    await one.resume()
    expect(one.status()).toMatchObject({ health: "ok", kernel: { inSync: true } })
    expect(links(one, hidden).map(({ ifname }) => ifname)).toContain("vxlan1")
    holder.signal("SIGKILL")
    await holder.ended
    one.ovl("detach guest")
  })

  test("a network with another VNI works beside the other overlay (pain 14)", () => {
    one.machine.run(`ip link add vxlan.calico ${VXLAN}`)
    one.ovl("network create blue --subnet 10.65.11.0/24 --vni 4097")
    one.ovl("attach --network blue --netns guest --name guest")
    const found = links(one, one.hidden("blue")).find(({ ifname }) => ifname === "vxlan1")
    expect(found?.linkinfo?.info_data?.id).toBe(4097)
    expect(links(one, null).map(({ ifname }) => ifname)).toContain("vxlan.calico")
    one.ovl("detach guest")
    one.machine.run("ip link del vxlan.calico")
  })

  test("a missing capability is named (pain 19)", async () => {
    await one.stop()
    const words = ["setpriv", "--bounding-set", "-net_admin", "--inh-caps", "-net_admin", ...ovlCommand()]
    const done = one.machine.try([...words, "join", "--advertise", one.address])
    expect(done.stderr).toContain("ovl: starting: CAP_NET_ADMIN is missing")
    expect(done.status).toBe(5)
    await one.resume()
    attachedAndDetached()
  })
})
