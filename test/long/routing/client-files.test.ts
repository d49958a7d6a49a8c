/** The file of a WireGuard client on a laptop with `wg-quick`, systemd-resolved and NetworkManager. */
import { afterEach, beforeEach, expect, setDefaultTimeout, test } from "bun:test"
import { OUTSIDE, OUTSIDE_UNDERLAY, TestCluster, type TestNode } from "../../support/cluster.ts"
import { startResolver } from "../../support/dns.ts"
import type { TestHost } from "../../support/host.ts"
import { Laptop } from "../../support/laptop.ts"
import { describeUnless, NOT_ROOT } from "../../support/needs.ts"
import { LAN, lanAddressOf, NAS, plugIntoLan, startLan } from "../../support/router-namespaces.ts"
import { warningsOf } from "../../support/service-health.ts"
import { runMember, serveIn } from "../../support/service-ports.ts"
import { until } from "../../support/wait.ts"
import { NO_WG_QUICK, settingOf } from "../../support/wireguard-device.ts"

setDefaultTimeout(180_000)

const DOWNLOAD = { message: "get 200000" }

describeUnless(NOT_ROOT, NO_WG_QUICK)("the file of a WireGuard client", () => {
  let cluster: TestCluster
  let nas: TestHost
  let pi: TestNode
  let laptop: Laptop

  beforeEach(async () => {
    ;[cluster, nas] = await Promise.all([TestCluster.start({ nodes: ["pi"] }), startLan()])
    pi = cluster.nodes[0]!
    plugIntoLan(nas, pi)
    laptop = await Laptop.start(cluster, "laptop")
    pi.ovl("network create family --subnet 10.70.0.0/24")
    pi.ovl(`route add family --to ${LAN} --node pi`)
  })
  afterEach(() => Promise.all([cluster.close(), nas.close()]))

  const attach = (options = "") => pi.try(`attach --network family --wireguard laptop --new-key ${options}`.trim())
  const answerOfNas = () => `nas ${lanAddressOf(pi)} 1`

  /** Drops the packets to and from the laptop that a path of this MTU would fragment. */
  function narrowPath(mtu: number): void {
    const chain = (hook: string) =>
      `chain ${hook} { type filter hook ${hook} priority 0; ip protocol udp ip length > ${mtu} drop; };`
    laptop.machine.run(["nft", `table ip path { ${chain("input")} ${chain("output")} }`])
  }

  test("gives systemd-resolved the names of workloads, whatever the network is called", () => {
    for (const [network, name] of [
      ["prod.eu", "db"],
      ["5g", "db"],
      ["shop_default", "db.shop_default"],
    ] as const) {
      pi.ovl(`network create ${network} --subnet 10.71.0.0/24`)
      pi.ovl(`run -d --network ${network} --name db --ip 10.71.0.9`)
      laptop.up(pi.ovl(`attach --network ${network} --wireguard laptop`))
      expect({ network, address: laptop.resolve(name) }).toEqual({ network, address: "10.71.0.9" })
      pi.ovl("rm --force db")
      pi.ovl(`network rm ${network} --force`)
    }
  })

  test("leads to nas.lan by the network's record, or by the server of --dns", async () => {
    pi.ovl(`name add family nas.lan --to ${NAS}`)
    laptop.up(attach().stdout)
    expect(laptop.ask("nas.lan")).toBe(answerOfNas())
    await startResolver(nas, cluster.scratch, NAS, { "printer.lan": ["192.168.7.30"] })
    const { stdout, stderr } = attach(`--dns ${NAS}`)
    expect(stderr).toContain("does not ask the name server of network family, which has nas.lan")
    laptop.up(stdout)
    expect(laptop.resolve("printer.lan")).toBe("192.168.7.30")
  })

  test("gives NetworkManager the network's names, which win over the Wi-Fi's with the search domain ~.", async () => {
    pi.ovl(`name add family nas.lan --to ${NAS}`)
    pi.ovl(`name add family photos.test --to ${NAS}`)
    await runMember(pi, "web", "--network family")
    await startResolver(cluster.outside, cluster.scratch, OUTSIDE_UNDERLAY, { "photos.test": [OUTSIDE] })
    await laptop.import(attach().stdout)
    laptop.machine.sh(`nmcli connection add type ethernet ifname eth0 con-name wifi ip4 ${laptop.address}/24 \\
      gw4 ${OUTSIDE_UNDERLAY} ipv4.dns ${OUTSIDE_UNDERLAY} ipv6.method disabled && nmcli connection up wifi`)
    laptop.activateImported()
    await until(() => laptop.resolve("web") !== "", "the workload's name resolves")
    expect(laptop.ask("nas.lan")).toBe(answerOfNas())
    expect(laptop.resolve("photos.test")).toBe(OUTSIDE)
    laptop.machine.sh("nmcli connection modify tunnel +ipv4.dns-search '~.' && nmcli device reapply tunnel")
    await until(() => laptop.resolve("photos.test") === NAS, "the network's record wins")
  })

  test("of a full tunnel keeps IPv6 enabled in NetworkManager, although the network has none", async () => {
    pi.ovl("route add family --to default --node pi")
    await laptop.import(attach("--mtu 1360").stdout)
    expect(laptop.machine.run("nmcli -g ipv6.method,wireguard.mtu connection show imported")).toBe("manual\n1360\n")
  })

  test("of a full tunnel takes IPv6 on a narrow network, and works without IPv6 as the notice says", async () => {
    await serveIn({ machine: cluster.outside } as TestNode, "/proc/1/ns/net", "outside")
    pi.ovl("network create narrow --mtu 1200")
    pi.ovl("route add narrow --to default --node pi")
    const { stdout: file, stderr } = pi.try("attach --network narrow --wireguard laptop")
    laptop.up(file)
    expect(laptop.machine.run("ip route get 2001:db8::1")).toContain("dev wg0")
    expect(laptop.ask(OUTSIDE, DOWNLOAD)).toStartWith(`outside ${pi.address} `)
    expect(laptop.ask(OUTSIDE, { message: "x".repeat(200_000) })).toBe(`outside ${pi.address} 200000`)
    laptop.down()
    laptop.machine.run("sysctl -w net.ipv6.conf.all.disable_ipv6=1")
    const [, address, route] = /delete (\S+) and (\S+) from the file/.exec(stderr)!
    laptop.up(file.replace(`, ${address}`, "").replace(`, ${route}`, ""))
    expect(laptop.ask(OUTSIDE)).toBe(`outside ${pi.address} 1`)
  })

  test("fits an uplink of 1460 bytes, and downloads also pass with the file from before", async () => {
    laptop.up(attach().stdout)
    await pi.stop()
    pi.machine.run("ip link set eth0 mtu 1460")
    await pi.resume()
    await until(() => /ovlw.* mtu 1376 /.test(pi.machine.run("ip -all netns exec ip link")), "the device follows")
    narrowPath(1460)
    expect(laptop.ask(NAS, DOWNLOAD)).toStartWith("nas ")
    laptop.up(attach().stdout)
    expect(laptop.ask(NAS, { message: "x".repeat(200_000) })).toEndWith(" 200000")
  })

  test("with --mtu fits a narrower path, and limits what workloads send", () => {
    narrowPath(1340)
    pi.ovl("run -d --network family --name web")
    laptop.up(attach("--mtu 1280").stdout)
    expect(laptop.ask(NAS, DOWNLOAD)).toStartWith("nas ")
    expect(pi.try("exec web ping -c1 -W5 -Mdo -s1300 laptop").stdout).toContain("(mtu = 1280)")
    pi.ovl("trace web laptop")
  })

  test("routes all of a LAN but the address of the name in Endpoint", () => {
    for (const { machine } of [pi, laptop])
      machine.sh(`echo ${pi.address} home.test > /run/hosts; mount --bind /run/hosts /etc/hosts`)
    pi.ovl("route add family --to 192.168.1.0/26 --node pi")
    const { stdout, stderr } = attach("--public-address home.test")
    expect(settingOf(stdout, "AllowedIPs")).toStartWith(`10.70.0.0/24, ${LAN}, 192.168.1.0/27, `)
    expect(stderr).toContain(`the route to ${pi.address}/32 is not in the file: it contains home.test`)
    laptop.up(stdout)
    expect(laptop.ask(NAS)).toBe(answerOfNas())
  })

  test("keeps leading through the tunnel when the laptop comes home", () => {
    laptop.up(attach().stdout)
    nas.connect("laptop", laptop.machine, "wifi")
    nas.run("ip link set laptop master lan")
    laptop.machine.run("ip addr add 192.168.7.99/24 dev wifi metric 600")
    expect(laptop.ask(NAS)).toBe(answerOfNas())
    laptop.down()
    expect(laptop.ask(NAS)).toBe("nas 192.168.7.99 1")
  })

  test("is named by apply when a route outdates it, also in a dry run", () => {
    attach()
    const apply = (routes: object[], options: string) => {
      pi.machine.sh("cat > /run/home.json", {
        input: JSON.stringify({ name: "home", networks: { family: { routes } } }),
      })
      return pi.try(`apply /run/home.json ${options}`).stderr
    }
    const routes = [{ to: "192.168.8.0/24", node: "pi" }]
    expect(apply(routes, "--dry-run")).toContain("laptop is outdated: AllowedIPs lacks 192.168.8.0/24")
    expect(apply(routes, "--prune")).toMatch(/laptop is outdated.*to its default gateway/s)
    expect(apply([], "--prune")).toContain("laptop is outdated: AllowedIPs still has 192.168.8.0/24")
  })

  test("is named when a new label gives the client a route", () => {
    attach()
    pi.ovl(`route add family --to ${OUTSIDE} --node pi --from label:role=admin`)
    const { stderr } = pi.try("attach --network family --wireguard laptop --label role=admin")
    expect(stderr).toContain(`laptop is outdated: AllowedIPs lacks ${OUTSIDE}/32`)
  })

  test("the removal of a node, and the binding of one of its routes, name its other routes", async () => {
    const first = await cluster.addNode("box")
    const second = await cluster.addNode("new")
    await first.join(pi)
    for (const to of ["default", OUTSIDE]) pi.ovl(`route add family --to ${to} --node box`)
    expect(pi.try("node rm box").stderr).toContain("to default is down: node box has left the cluster")
    await second.launch([
      "join",
      pi.address,
      "--token",
      pi.ovl("token create"),
      "--name",
      "box",
      "--advertise",
      second.address,
    ])
    expect(pi.try(`route add family --to ${OUTSIDE} --node box`).stderr).toContain(
      "to default is down: node box has joined again",
    )
    expect(pi.ovl("route ls")).toMatch(/ node box +box +up$/m)
  })

  test("a service says in each command and in the status that it reaches neither a client nor the NAS", async () => {
    const ofClient = "do not reach WireGuard clients: laptop"
    const ofNas = `${NAS} cannot be a member`
    pi.ovl("service create cam --network family --select laptop --port 80 --check none -p 8080:80")
    expect(attach().stderr).toContain(ofClient)
    expect(pi.try("service update cam -p 8081:80").stderr).toContain(ofClient)
    expect(pi.try(`service create nas --network family --select ${NAS} --port 80`).stderr).toContain(ofNas)
    const listed = pi.try("service ls")
    expect(listed.stdout + listed.stderr).toContain(ofNas)
    await until(() => warningsOf(pi, "service_member_unreachable").join().includes(ofClient), ofClient)
    expect(warningsOf(pi, "service_selects_nothing")).toEqual([expect.stringContaining(ofNas)])
    pi.ovl(`name add family nas.lan --to ${NAS}`)
    expect(pi.try("service update nas --select nas.lan").stderr).toContain("it is a DNS record")
  })
})
