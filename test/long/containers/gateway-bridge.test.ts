/** `make test SUITE=containers`: the interface on docker_gwbridge through a container's life, on other hosts, and with IPv6. */
import { afterEach, expect, setDefaultTimeout, test } from "bun:test"
import { OUTSIDE, ovlCommand, switchPortOf, type TestNode } from "../../support/cluster.ts"
import { DockerGateway, HOST_IPV6, OUTSIDE_IPV6 } from "../../support/docker-gateway.ts"
import { whyNoDocker, whyNoDockerIptables } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../../support/docker-lab.ts"
import { removeIptables, useLegacyIptables } from "../../support/firewalls.ts"
import { requireRelease } from "../../support/harness.ts"
import { describeUnless, notInstalled, testUnless } from "../../support/needs.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)

const NO_PROXY = "--userland-proxy=false"
const IPV6 = "--experimental --ip6tables"
const DUAL_STACK = "--subnet 10.65.6.0/24 --subnet fd00:65:6::/64"
const BRIDGE = "com.docker.network.bridge"
const CREATE_WITH_IPV6 = `network create --ipv6 --subnet fd00:d0c::/64 -o ${BRIDGE}.name=docker_gwbridge -o ${BRIDGE}.enable_icc=false docker_gwbridge`
/** A command that listens on the address of its host name. */
const ON_OWN_NAME = "exec httpd -f -h / -p $(busybox hostname -i):80"

const usesNftables = whyNoDockerIptables() !== null
const testWithIptables = testUnless(whyNoDockerIptables())

/** Keeps a table of this name that no other program can change, until its input ends. */
const OWN_TABLE = "(echo 'delete table inet ovl-gwbridge; add table inet ovl-gwbridge { flags owner; }'; cat) | nft -i"

describeUnless(whyNoDocker(), notInstalled("python3", "nft"))("the interface on docker_gwbridge", () => {
  let lab: DockerGateway
  afterEach(() => lab?.close())

  async function startShop(flags = NO_PROXY, prepare?: (node: TestNode) => void): Promise<void> {
    lab = await DockerGateway.start(flags, prepare)
    await lab.createNetwork("shop", "--subnet 10.65.1.0/24 --mtu 1300")
    const run = "docker run -d --stop-signal KILL --restart always --network shop"
    lab.node.machine.sh(`${run} --name web -p 8080:80 busybox sh -c '${ON_OWN_NAME}'`)
    lab.docker.run("app", "--network shop --restart always")
    await lab.listen(lab.outside, OUTSIDE, 80)
  }

  /** Which of the effects are mended for the containers of `startShop`. */
  function mended() {
    const fetch = `timeout 2 busybox wget -qO- http://${lab.node.address}:8080/`
    return {
      ownName: lab.outside.try(`busybox ${fetch}`).status === 0,
      neighbour: lab.docker.inside("app", fetch).status === 0,
      segments: lab.docker.pidOf("app") !== 0 && (lab.exchange("app", OUTSIDE, 80).mss ?? 1_460) <= 1_260,
    }
  }
  const untilMended = () =>
    until(
      () => Object.values(mended()).every(Boolean),
      () => JSON.stringify(mended()),
      60_000,
    )

  test("running containers are mended by an upgrade", async () => {
    await startShop(NO_PROXY, (node) => {
      node.program = [requireRelease("0.5.0")]
    })
    await lab.docker.endpoint("web")
    expect(mended()).toEqual({ ownName: false, neighbour: false, segments: false })
    await lab.node.stop()
    lab.node.program = ovlCommand()
    await lab.node.resume()
    await untilMended()
  })

  test("the mends outlast ovl's daemon, and its next start writes nothing", async () => {
    await startShop()
    await untilMended()
    const rules = () =>
      lab.node.machine.sh(`nft -a list table inet ovl-gwbridge
        nsenter -n -t ${lab.docker.pidOf("web")} nft -a list table inet ovl-gwbridge`)
    const before = rules()
    await lab.node.stop("SIGKILL")
    expect(mended()).toEqual({ ownName: true, neighbour: true, segments: true })
    await lab.node.resume()
    await until(() => lab.docker.resolves("app", "web").length > 0, "the driver serves the containers")
    expect(rules()).toBe(before)
  })

  test.each(["", "--live-restore"])("the mends return after a restart of Docker %s", async (flag) => {
    await startShop(`${NO_PROXY} ${flag}`)
    await untilMended()
    await lab.docker.stop()
    await lab.docker.start(`${NO_PROXY} ${flag}`)
    await untilMended()
  })

  test("the mends return after a reboot", async () => {
    await startShop()
    await untilMended()
    lab.node.machine.run("sync")
    await lab.cluster.powerOff(lab.node)
    await lab.cluster.powerOn(lab.node)
    lab.docker.writeSettings()
    await lab.node.resume()
    await lab.docker.start(NO_PROXY)
    await untilMended()
  })

  test("the host's rules return after a flush, once Docker has written its own again", async () => {
    await startShop(`${NO_PROXY} --live-restore`)
    await untilMended()
    lab.node.machine.run("nft flush ruleset")
    await until(() => lab.ownRules().length > 0, "the host has its table")
    await lab.docker.stop()
    await lab.docker.start(`${NO_PROXY} --live-restore`)
    await untilMended()
  })

  testWithIptables("with iptables-legacy, the mends work, are repaired, and go with `down`", async () => {
    await startShop(NO_PROXY, ({ machine }) => useLegacyIptables(machine))
    await untilMended()
    lab.node.machine.run("iptables -F OVL-HAIRPIN")
    await untilMended()
    lab.node.ovl("down")
    expect(lab.ownRules()).toEqual([])
    await lab.node.resume()
  })

  test("without iptables, the mends work", async () => {
    await startShop(usesNftables ? NO_PROXY : "--iptables=false --ip6tables=false", ({ machine }) => {
      removeIptables(machine)
      if (!usesNftables)
        machine.sh(
          "nft 'add table nat; add chain nat out { type nat hook postrouting priority 0; }; add rule nat out oif eth0 masquerade'",
        )
    })
    await untilMended()
    expect(lab.problems("docker_gwbridge_failed")).toEqual([])
  })

  testWithIptables(
    "a ban in DOCKER-USER holds for a neighbour, and a RETURN there does not undo the mend",
    async () => {
      await startShop()
      await untilMended()
      const ban = `DOCKER-USER -s ${lab.gatewayAddressOf("app")} -p tcp --dport 80 -j DROP`
      lab.node.machine.sh(`iptables -F DOCKER-USER; iptables -A ${ban}; iptables -A DOCKER-USER -j RETURN`)
      const isServedWhileBanned = mended().neighbour
      lab.node.machine.run(`iptables -D ${ban}`)
      expect({ isServedWhileBanned, isServed: mended().neighbour }).toEqual({
        isServedWhileBanned: false,
        isServed: true,
      })
    },
  )

  test("`--publish-from` keeps containers out, and tenants reach only each other's published ports", async () => {
    await startShop()
    lab.node.ovl(`run -d --name own --network shop -p 8085:80 --publish-from 192.168.1.1 -- busybox httpd -f -h /bin`)
    const isRefused = (place: "app" | typeof lab.outside) => lab.call(place, 8085) === "dropped"
    lab.node.ovl("tenant create acme")
    lab.node.ovl("network create red --tenant acme --subnet 10.65.2.0/24")
    await lab.docker.hasNetwork("red.acme")
    lab.docker.run("other", "--network red.acme -p 8086:86")
    for (const port of [86, 87]) await lab.listen("other", "0.0.0.0", port)
    expect({
      isOutsideRefused: isRefused(lab.outside),
      isContainerRefused: isRefused("app"),
      published: lab.call("app", 8086),
      direct: [86, 87].map((port) => lab.exchange("app", lab.gatewayAddressOf("other"), port).result),
    }).toEqual({
      isOutsideRefused: false,
      isContainerRefused: true,
      published: "answered",
      direct: ["dropped", "dropped"],
    })
  })

  test("a port of -P follows the server among the networks, but not to an internal one", async () => {
    lab = await DockerGateway.start("")
    const networks = { front: "", back: "", inner: "--internal" }
    for (const [name, options] of Object.entries(networks)) await lab.createNetwork(name, options)
    lab.docker.run("web", "--network front -P --expose 80-82")
    for (const name of ["back", "inner"]) lab.docker.docker(`network connect ${name} web`)
    for (const [at, name] of Object.keys(networks).entries())
      await lab.listen("web", lab.addressOf("web", name), 80 + at)
    const call = (port: number) =>
      lab.call(lab.outside, Number(/:(\d+)/.exec(lab.docker.docker(`port web ${port}`))![1]))
    const results = () => ({ front: call(80), back: call(81), inner: call(82) })
    expect(results()).toEqual({ front: "answered", back: "answered", inner: "refused" })

    lab.docker.docker("network disconnect front web")
    expect(results()).toEqual({ front: "refused", back: "answered", inner: "refused" })

    // A bridge network takes the ports over, and docker_gwbridge returns with another interface.
    lab.docker.docker("network connect bridge web")
    await until(() => lab.ownRules("web").length === 0, "the container has no table")
    lab.docker.docker("network disconnect bridge web")
    await until(() => call(81) === "answered", "the port answers again")

    for (const name of ["back", "inner"]) lab.docker.docker(`network disconnect ${name} web`)
    expect(lab.ownRules("web")).toEqual([])
    await until(() => lab.ownRules().length === 0, "the host has no rule without a container")
  })

  test("a neighbour reaches a published port by UDP", async () => {
    await startShop()
    lab.docker.run("echo", "--network shop -p 5300:53/udp")
    const python = (container: string, code: string) => {
      const opening = "import socket; s = socket.socket(type=socket.SOCK_DGRAM)"
      return ["nsenter", "-n", "-t", String(lab.docker.pidOf(container)), "python3", "-uSc", `${opening}; ${code}`]
    }
    const server = lab.node.machine.start(python("echo", "s.bind(('', 53)); print('bound'); s.sendto(*s.recvfrom(9))"))
    await server.waitForOutput("bound")
    const ask = `s.settimeout(3); s.connect(('${lab.node.address}', 5300)); s.send(b'hello'); print(s.recv(9).decode())`
    expect(lab.node.machine.run(python("app", ask))).toBe("hello\n")
  })

  test("`--docker off` leaves no rule in a container, and none on the host once the containers have restarted", async () => {
    await startShop()
    await untilMended()
    await lab.node.stop()
    await lab.node.resume({ extra: ["--docker", "off"] })
    await until(() => lab.docker.networks().length === 0, "Docker has no network of ovl")
    expect(lab.ownRules("web")).toEqual([])
    lab.docker.docker("restart web app")
    await until(
      () => lab.ownRules().length === 0,
      () => `the host has no rule: ${lab.ownRules()}`,
    )
  })

  test("a container's saved rules can be loaded again", async () => {
    await startShop()
    await lab.createNetwork("back")
    lab.docker.docker("network connect back web")
    const reload = "nft list table inet ovl-gwbridge | unshare -n nft -f -"
    lab.node.machine.sh(`set -o pipefail; ${reload}; nsenter -n -t ${lab.docker.pidOf("web")} ${reload}`)
    expect(mended().ownName).toBe(true)
  })

  test("status names a table that cannot be written, until it can", async () => {
    await startShop()
    await untilMended()
    const places = [[], ["nsenter", "-n", "-t", String(lab.docker.pidOf("web"))]]
    const owners = places.map((place) => lab.node.machine.start([...place, "sh", "-c", OWN_TABLE]))
    await until(() => lab.problems("docker_gwbridge_failed").length === 2, "both failures are reported")
    expect(lab.problems("docker_gwbridge_failed").sort()).toEqual([
      expect.stringContaining("downloads of Docker's containers may hang"),
      expect.stringContaining("the published ports of container web"),
    ])
    for (const owner of owners) owner.closeInput()
    await until(() => lab.problems("docker_gwbridge_failed").length === 0, "the warnings end", 90_000)
    await untilMended()
  })

  testWithIptables(
    "a swarm's containers keep their ports, their egress and their isolation, and get no table",
    async () => {
      await startShop()
      await lab.createNetwork("tiny", "--mtu 576")
      lab.docker.run("tiny", "--network tiny")
      // A swarm's tasks write to /var/lib/docker, whatever the data directory is.
      lab.node.machine.run("mount -t tmpfs lib /var/lib")
      lab.docker.docker(
        `swarm init --advertise-addr ${lab.node.address} --data-path-port 4790 --default-addr-pool 10.200.0.0/16`,
      )
      lab.docker.docker("network create -d overlay --attachable theirs")
      lab.docker.run("theirs", "--network theirs -p 8087:87")
      await lab.listen("theirs", "0.0.0.0", 87)
      await untilMended()
      const outgoing = lab.exchange("theirs", OUTSIDE, 80, 200_000)
      expect({
        published: lab.call(lab.outside, 8087),
        outgoing: outgoing.result,
        hasLargeSegments: outgoing.mss! > 1_200,
        direct: lab.exchange("app", lab.gatewayAddressOf("theirs"), 87).result,
        tables: lab.ownRules("theirs"),
      }).toEqual({ published: "answered", outgoing: "answered", hasLargeSegments: true, direct: "dropped", tables: [] })
    },
  )

  test("a network's MTU carries transfers of both families over a path that is narrower than the uplink", async () => {
    lab = await DockerGateway.start("")
    await lab.createNetwork("both", `${DUAL_STACK} --mtu 1300`)
    lab.docker.run("app", "--network both")
    await lab.listen(lab.outside, "::", 80)
    await until(() => lab.exchange("app", OUTSIDE_IPV6, 80).result === "answered", "the container has IPv6 egress")
    for (const machine of [lab.node.machine, lab.outside]) machine.run("ip link set eth0 gso_max_segs 1")
    lab.cluster.underlay.run(`ip link set ${switchPortOf(lab.node.address)} mtu 1300`)
    const [ipv4, ipv6] = [OUTSIDE, OUTSIDE_IPV6].map((address) => lab.exchange("app", address, 80, 200_000).result)
    expect({ ipv4, ipv6 }).toEqual({ ipv4: "answered", ipv6: "answered" })
  })

  test("status warns of Docker's IPv6 proxy, and its remedy gives the server its client's address", async () => {
    lab = await DockerGateway.start(IPV6)
    lab.docker.allowIpv6()
    await lab.createNetwork("both", DUAL_STACK)
    await lab.createNetwork("shop")
    lab.docker.run("mail", "--network both -p 2525:25")
    lab.docker.run("ipv4-port", "--network both -p 0.0.0.0:2526:25")
    lab.docker.run("ipv4-network", "--network shop -p 2527:25")
    await lab.docker.endpoint("ipv4-network")
    await until(() => lab.problems("docker_ipv6_proxied").length > 0, "status warns")
    expect(lab.problems("docker_ipv6_proxied")).toEqual([expect.stringContaining("container mail ")])

    expect(lab.node.ovl("explain docker_ipv6_proxied").replace(/\s+/g, " ")).toContain(CREATE_WITH_IPV6)
    lab.docker.docker("stop mail ipv4-port ipv4-network")
    for (const line of ["network rm docker_gwbridge", CREATE_WITH_IPV6, "start mail"]) lab.docker.docker(line)
    await lab.listen("mail", lab.addressOf("mail", "both", "GlobalIPv6Address"), 25)
    await until(() => lab.exchange(lab.outside, HOST_IPV6, 2525).seenAs === OUTSIDE_IPV6, "the server sees its client")
    expect(lab.problems("docker_ipv6_proxied")).toEqual([])
  })

  test("with IPv6 on docker_gwbridge, a neighbour reaches a published port and nothing else", async () => {
    lab = await DockerGateway.start(`${IPV6} ${NO_PROXY}`)
    lab.docker.allowIpv6()
    lab.docker.docker(CREATE_WITH_IPV6)
    await lab.createNetwork("shop")
    await lab.createNetwork("vault", "--closed-egress")
    lab.docker.run("web", "--network shop -p 8080:80")
    lab.docker.run("app", "--network shop")
    lab.docker.run("closed", "--network vault")
    await lab.listen("web", "::", 80)
    await until(() => lab.exchange("app", HOST_IPV6, 8080).result === "answered", "the published port answers")
    const address = /fd00:d0c::\w+/.exec(lab.docker.inside("web", "ip addr").stdout)![0]
    const results = {
      direct: lab.exchange("app", address, 80).result,
      closed: lab.exchange("closed", HOST_IPV6, 8080).result,
    }
    expect(results).toEqual({ direct: "dropped", closed: "dropped" })
  })

  test("remedy: a rule of the host allows docker_gwbridge in place of the network's subnet", async () => {
    await startShop("")
    await lab.listen(lab.node.machine, "0.0.0.0", 5432)
    const allow = (match: string) => lab.node.machine.sh(`iptables -I INPUT ${match} -j ACCEPT`)
    lab.node.machine.run("iptables -A INPUT -p tcp --dport 5432 -j DROP")
    allow("-s 10.65.1.0/24")
    const bySubnet = lab.call("app", 5432)
    allow("-i docker_gwbridge")
    expect({ bySubnet, byBridge: lab.call("app", 5432) }).toEqual({ bySubnet: "dropped", byBridge: "answered" })
  })

  test("remedy: with another prefix of interfaces, eth0 is the way out, and published ports work", async () => {
    await startShop("")
    lab.docker.docker("network create -d ovl --ipam-driver ovl -o com.docker.network.container_iface_prefix=ovl vpn")
    lab.docker.run("vpn", "--network vpn -p 8088:88")
    await lab.listen("vpn", lab.addressOf("vpn", "vpn"), 88)
    const published = lab.call(lab.outside, 8088)
    const withKillSwitch = (container: string) => {
      lab.node.machine.run(`nsenter -n -t ${lab.docker.pidOf(container)} iptables -A OUTPUT -o eth0 -j DROP`)
      return lab.exchange(container, OUTSIDE, 80).result
    }
    const results = { published, usual: withKillSwitch("app"), prefixed: withKillSwitch("vpn") }
    expect(results).toEqual({ published: "answered", usual: "answered", prefixed: "dropped" })
  })

  test("remedy: a neighbour reaches the network's address, and not that of the default route", async () => {
    await startShop("")
    await lab.listen("app", "0.0.0.0", 9094)
    const call = (address: string) => lab.exchange("web", address, 9094).result
    const results = { ofRoute: call(lab.gatewayAddressOf("app")), ofNetwork: call(lab.addressOf("app", "shop")) }
    expect(results).toEqual({ ofRoute: "dropped", ofNetwork: "answered" })
  })
})
