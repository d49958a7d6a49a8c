/** The CNI plugin with limits, with unusual configurations, and before the reference plugins in a chain. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until } from "../support/wait.ts"

type Plugin = { type: string } & Record<string, unknown>

const OVL = { type: "ovl", network: "red" }
const PEER = "10.65.10.200"

describeAsRoot("CNI chains", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    node = cluster.node("n1")
    node.ovl("network create red --subnet 10.65.10.0/24")
    cluster.node("n2").ovl(`run -d --network red --name peer --ip ${PEER}`)
  })
  afterAll(() => cluster.close())

  function call(command: string, id: string, plugin: Plugin, input?: string) {
    const env = {
      CNI_COMMAND: command,
      CNI_CONTAINERID: id,
      CNI_NETNS: `/run/netns/${id}`,
      CNI_IFNAME: "eth0",
      CNI_PATH: "/usr/lib/cni",
    }
    const program = plugin.type === "ovl" ? [...node.program] : [`/usr/lib/cni/${plugin.type}`]
    return node.machine.try(program, {
      env,
      input: input ?? JSON.stringify({ cniVersion: "1.0.0", name: "chain", ...plugin }),
    })
  }

  function succeed(command: string, id: string, plugin: Plugin, input?: string): unknown {
    const { status, stdout } = call(command, id, plugin, input)
    if (status !== 0) throw new Error(`${command} of ${plugin.type}: ${stdout}`)
    return stdout === "" ? null : JSON.parse(stdout)
  }

  /** ADD along a chain, in a new namespace. Returns the last result. */
  function add(id: string, ...plugins: Plugin[]): unknown {
    node.machine.run(`ip netns add ${id}`)
    return plugins.reduce<unknown>((prevResult, plugin) => succeed("ADD", id, { ...plugin, prevResult }), undefined)
  }

  function remove(id: string): void {
    succeed("DEL", id, OVL)
    node.machine.run(`ip netns del ${id}`)
  }

  const names = () => node.json<{ name: string }[]>("endpoint ls").map(({ name }) => name)
  const warnings = () => node.status().problems.filter(({ code }) => code === "container_option_ignored")
  const isWarned = (text: string) => warnings().some(({ message }) => message.includes(text))
  const pings = (id: string) => node.machine.try(`ip netns exec ${id} ping -c1 -W2 ${PEER}`).status === 0

  test("a field without effect is reported over a restart until DEL, and one for isolation is refused", async () => {
    add("odd", { ...OVL, mtu: 1300 })
    await node.stop()
    await node.resume()
    expect(warnings()).toMatchObject([{ message: expect.stringContaining("container odd: option mtu=1300") }])
    succeed("DEL", "odd", OVL)
    expect(warnings()).toEqual([])
    expect(call("ADD", "odd", { ...OVL, portIsolation: true }).stdout).toContain("option portIsolation")
    remove("odd")
  })

  /** The rates of all token bucket filters: in the container, on the network's bridge, and on the host. */
  function rates(id: string): string[] {
    const hidden = /1-[0-9a-f]{10}/.exec(node.machine.run("ip netns"))![0]
    return [`-n ${id} `, `-n ${hidden} `, ""].map((where) =>
      [...node.machine.run(`tc ${where}qdisc show`).matchAll(/tbf .* rate (\S+)/g)].map((each) => each[1]).join(" "),
    )
  }

  test("limits are on both interfaces in both directions, and on a pair that is created again", async () => {
    const bandwidth = { IngressRate: 40e9, IngressBurst: 2 ** 32 - 1, EgressRate: 4e6, EgressBurst: 800_000 }
    const limited = { ...OVL, runtimeConfig: { bandwidth } }
    const prevResult = add("slow", limited)
    const expected = ["4Mbit 4Mbit", "40Gbit", "40Gbit"]
    expect(rates("slow")).toEqual(expected)
    expect(pings("slow")).toBe(true)
    succeed("CHECK", "slow", { ...limited, prevResult })
    await node.stop()
    node.machine.sh("ip -n slow link del eth0; tc -n slow qdisc del dev egress0 root")
    await node.resume()
    await until(() => Bun.deepEquals(rates("slow"), expected), "the limits are back")
    remove("slow")
  })

  test("the bandwidth plugin fails instead of ignoring its limit", () => {
    const prevResult = add("shaped", OVL)
    const plugin = { type: "bandwidth", egressRate: 4e6, egressBurst: 800_000, prevResult }
    expect(call("ADD", "shaped", plugin).stdout).toContain("not in host ns")
    remove("shaped")
  })

  test("what tuning, sbr and firewall set stays over a restart, and CHECK passes", async () => {
    const tuning = { type: "tuning", mtu: 1300, sysctl: { "net.ipv6.conf.all.disable_ipv6": "1" }, dataDir: "/run/t" }
    const chain = [OVL, tuning, { type: "sbr" }, { type: "firewall", backend: "iptables" }]
    const prevResult = add("tuned", ...chain)
    const state = () => node.machine.sh("ip -n tuned addr; ip -n tuned route show table all")
    const before = state()
    expect(before).toMatch(/eth0\S* .* mtu 1300/)
    await node.stop()
    await node.resume()
    for (const plugin of chain) succeed("CHECK", "tuned", { ...plugin, prevResult })
    expect(state()).toBe(before)
    expect(node.status()).toMatchObject({ health: "ok", kernel: { repairs: 0 } })
    const address = node.endpoint("tuned").ip!.split("/")[0]
    node.machine.run(`ip netns exec tuned ping -c1 -W2 -I ${address} ${PEER}`)
    remove("tuned")
  })

  test("the endpoint takes over the MAC of tuning, unless it is in use", async () => {
    const tuning = { type: "tuning", mac: "c2:b0:57:49:47:f1", dataDir: "/run/t" }
    const prevResult = add("first", OVL, tuning)
    await until(() => pings("first"), "the other node answers")
    expect(node.endpoint("first").mac).toBe(tuning.mac)
    succeed("CHECK", "first", { ...OVL, prevResult })
    const second = { ...OVL, prevResult: add("second", OVL, tuning) }
    expect(call("CHECK", "second", second).stdout).toContain("in use by first")
    await until(() => isWarned("container second: option MAC of a later plugin"), "the status names the container")
    remove("first")
    succeed("CHECK", "second", second)
    expect(warnings()).toEqual([])
    await until(() => pings("second"), "the MAC has moved")
    node.machine.run("ip -n second link set eth0 address c2:00:00:00:00:02")
    expect(call("CHECK", "second", second).stdout).toContain("not in prevResult")
    node.machine.run("ip -n second link set eth0 down")
    expect(call("CHECK", "second", second).stdout).toContain("is down")
    remove("second")
  })

  test("the ports of portmap are reported, with either of its back ends", async () => {
    const portmap = {
      type: "portmap",
      runtimeConfig: { portMappings: [{ hostPort: 81, containerPort: 80, protocol: "tcp" }] },
    }
    const addressOf = (id: string) => node.endpoint(id).ip!.split("/")[0]
    add("closed", OVL, { type: "portmap" })
    add("native", OVL)
    // As the nftables back end of portmap 1.6 writes them. The second rule is for another interface of the container.
    node.machine.run("nft -f -", {
      input: `table ip cni_hostport { chain hostports {
        tcp dport 82 dnat to ${addressOf("native")}:80 comment "native"
        tcp dport 83 dnat to 10.88.0.2:80 comment "closed"
      }; }`,
    })
    const prevResult = add("mapped", OVL, portmap)
    await until(() => isWarned("container mapped") && isWarned("container native"), "both are reported")
    expect(warnings()).toMatchObject(Array(2).fill({ message: expect.stringContaining("`portMappings`") }))
    succeed("DEL", "mapped", { ...portmap, prevResult })
    node.machine.run("nft delete table ip cni_hostport")
    for (const id of ["closed", "native", "mapped"]) remove(id)
  })

  const portsOf = (count: number, step: number) =>
    Array.from({ length: count }, (_, n) => 10_000 + n * step).map((port) => {
      return { hostPort: port, containerPort: port, protocol: "udp" }
    })

  test.each([
    ["a range of 30,000 ports", portsOf(30_000, 1), 1],
    ["2,000 separate ports", portsOf(2_000, 2), 2_000],
  ])("ADD publishes %s, with a list of aliases", (_what, portMappings, ranges) => {
    add("media", { ...OVL, runtimeConfig: { portMappings, aliases: ["www"] } })
    expect(node.endpoint("media").ports).toHaveLength(ranges)
    expect(cluster.node("n2").exec("peer", "getent hosts www")).toContain(node.endpoint("media").ip!.split("/")[0]!)
    remove("media")
  })

  test.each([
    ["no input", ""],
    ["no JSON", '{"network": "red", '],
    ["no object", "[1]"],
    ["an unknown version", '{"cniVersion": "9.0.0", "name": "red"}'],
    ["an unknown network", '{"cniVersion": "1.0.0", "name": "-", "network": "blue"}'],
    ["fields of other types", '{"name": 1, "network": [], "socket": {}, "runtimeConfig": 3, "__proto__": 1}'],
    ["more than 16 MiB", `{"network": "red", "more": "${"x".repeat(2 ** 24)}"}`],
  ])("DEL frees the endpoint with %s as configuration", (_what, input) => {
    add("odd", OVL)
    succeed("DEL", "odd", OVL, input)
    expect(names()).toEqual(["peer"])
    node.machine.run("ip netns del odd")
  })

  test("DEL without a daemon at the configured socket fails only for a container that has the interface", async () => {
    add("held", OVL)
    const deleting = ["eth0", "eth9"].map((CNI_IFNAME) => {
      const env = { CNI_COMMAND: "DEL", CNI_CONTAINERID: "held", CNI_NETNS: "/run/netns/held", CNI_IFNAME }
      const started = node.machine.start(node.program, { env })
      started.write(JSON.stringify({ ...OVL, socket: "/run/none.sock" }))
      started.closeInput()
      return started.ended
    })
    expect((await Promise.all(deleting)).map(({ status }) => status)).toEqual([1, 0])
    remove("held")
  })
})
