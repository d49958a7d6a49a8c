/** A network becomes secure with every kind of member, beside nodes that fail, and through a restore. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { cpSync, renameSync, rmSync } from "node:fs"
import { join } from "node:path"
import { bareIp } from "../../src/model/addresses/ip.ts"
import type { NetworkView } from "../../src/model/networks/network.ts"
import { done, LabCommands } from "../netns/lab-commands.ts"
import { replaceMachine, saveBackup } from "../support/backups.ts"
import { type ClusterOptions, type TestCluster, type TestNode, withCluster } from "../support/cluster.ts"
import { DEBIAN_COMPOSE } from "../support/compose.ts"
import { whyNoDocker } from "../support/docker-host.ts"
import { DOCKER_TEST_MS, startDockerLab } from "../support/docker-lab.ts"
import { scratchDirectory, TestHost } from "../support/host.ts"
import { describeAsRoot, testUnless } from "../support/needs.ts"
import { NEW_BOOT_ID } from "../support/reboot.ts"
import { leaderOf, startServers, succeeds } from "../support/servers.ts"
import { TapGuest } from "../support/tap-guest.ts"
import {
  ECHO_PORT,
  type Place,
  placeOf,
  sendSingleSegments,
  serveEcho,
  streamBetween,
  TcpStream,
} from "../support/tcp-stream.ts"
import { addressOf, dropInput, pings, SECRET, UnderlayTap } from "../support/tunnel.ts"
import { until } from "../support/wait.ts"
import { NO_WG_QUICK, WireguardDevice } from "../support/wireguard-device.ts"
import { shareNetwork } from "../support/public-hosts.ts"

setDefaultTimeout(DOCKER_TEST_MS)

const SECURE = "network update red --secure"
const LONG = { timeoutMs: 90_000 }
const PAIR = { nodes: ["a", "b"] }
const ownPlace = ({ machine }: Pick<Place, "machine">): Place => ({ machine, netns: "/proc/1/ns/net" })

function withNodes(
  options: ClusterOptions,
  use: (nodes: [TestNode, TestNode, TestNode], cluster: TestCluster) => Promise<void>,
): Promise<void> {
  return withCluster(options, (cluster) => use([...cluster.nodes] as [TestNode, TestNode, TestNode], cluster))
}

function streamOf(from: TestNode, to: TestNode): Promise<TcpStream> {
  return streamBetween(placeOf(from, from.name), placeOf(to, to.name), addressOf(to, to.name))
}

/** Whether the underlay shows the streams' payload from now until each has carried further data. */
async function isClear(tap: UnderlayTap, ...streams: TcpStream[]): Promise<boolean> {
  await tap.forget()
  await Promise.all(streams.map((stream) => stream.flows()))
  return tap.contains(SECRET)
}

function untilReported(node: TestNode, text: string): Promise<void> {
  const problems = () => JSON.stringify(node.status().problems)
  return until(
    () => problems().includes(text),
    () => `${node.name} reports "${text}": ${problems()}`,
    60_000,
  )
}

describeAsRoot("open connections survive the change", () => {
  test("of IPv6, through a service's address on a closed network, and from an attached host", () =>
    withNodes(PAIR, async ([a, b], cluster) => {
      a.ovl("network create red --subnet 10.65.1.0/24 --subnet fd00:65::/64 --closed")
      a.ovl("rule add red --from any --to any")
      for (const node of [a, b]) node.ovl(`run -d --network red --name ${node.name}`)
      a.ovl(`service create echo --network red --select b --port ${ECHO_PORT} --vip 10.65.1.200 --check none`)
      a.ovl("attach --network red --host --name host")
      const tap = await UnderlayTap.start(cluster)
      const streams = [
        await streamBetween(placeOf(a, "a"), placeOf(b, "b"), bareIp(b.endpoint("b").ip6!)),
        await TcpStream.open(placeOf(a, "a"), "10.65.1.200"),
        await TcpStream.open(ownPlace(a), addressOf(b, "b")),
      ]
      a.ovl(SECURE)
      expect(await isClear(tap, ...streams)).toBe(false)
      expect(streams.map(({ segmentBytes }) => segmentBytes)).toEqual([1318, 1338, 1338])
      expect([a, b].map((node) => node.status().kernel.repairs)).toEqual([0, 0])
    }))

  test("between nodes with IPv6 addresses", () =>
    withNodes({ ...PAIR, start: false }, async ([a, b], cluster) => {
      for (const [at, node] of [a, b].entries()) node.machine.run(`ip addr add fd00:1::5${at}/64 dev eth0 nodad`)
      await a.launch(["serve", "--name", "a", "--advertise", "fd00:1::50"])
      await b.launch([
        "join",
        "fd00:1::50",
        "--token",
        a.ovl("token create"),
        "--name",
        "b",
        "--advertise",
        "fd00:1::51",
      ])
      await shareNetwork([a, b])
      const tap = await UnderlayTap.start(cluster)
      const stream = await streamOf(a, b)
      a.ovl(SECURE)
      expect({ isClear: await isClear(tap, stream), mtu: a.network("red").mtu }).toEqual({ isClear: false, mtu: 1370 })
    }))

  test.each(["--subnet 10.65.1.0/24", "--subnet none"])("of two guests that keep their MTU, with %s", (subnet) =>
    withNodes(PAIR, async ([a, b], cluster) => {
      a.ovl(`network create red ${subnet}`)
      const places: Place[] = []
      for (const [at, node] of [a, b].entries()) {
        const address = `10.65.1.1${at}`
        node.ovl(
          `attach --network red --tap vm --name ${node.name}${subnet.endsWith("none") ? "" : ` --ip ${address}`}`,
        )
        const guest = await TapGuest.start(node.machine, { tap: "vm", mac: node.endpoint(node.name).mac })
        guest.sh(`ip link set eth0 mtu 1450; ip addr add ${address}/24 dev eth0`)
        places.push({ machine: node.machine, netns: "/run/netns/in-vm" })
      }
      const tap = await UnderlayTap.start(cluster)
      const stream = await streamBetween(places[0]!, places[1]!, "10.65.1.11")
      expect(stream.segmentBytes).toBe(1398)
      a.ovl(SECURE)
      expect({ isClear: await isClear(tap, stream), bytes: stream.segmentBytes }).toEqual({
        isClear: false,
        bytes: 1338,
      })
    }),
  )

  testUnless(NO_WG_QUICK)("of a WireGuard client, and through the router of a node", () =>
    withNodes(PAIR, async ([a, b], cluster) => {
      await shareNetwork([a, b])
      const laptop = await WireguardDevice.start(cluster, "laptop")
      await laptop.connect(a.ovl("attach --network red --wireguard laptop"), addressOf(b, "b"))
      a.machine.sh(
        "ip link add lan0 type veth peer name lan1; ip addr add 192.168.7.1/24 dev lan0; ip link set lan0 up",
      )
      a.machine.run("ip netns add printer")
      a.machine.sh(
        "ip link set lan1 netns printer; ip -n printer addr add 192.168.7.2/24 dev lan1; ip -n printer link set lan1 up",
      )
      a.ovl("route add red --to 192.168.7.0/24 --node a")
      const printer = { machine: a.machine, netns: "/run/netns/printer" }
      sendSingleSegments(printer, "lan1")
      sendSingleSegments(placeOf(b, "b"))
      sendSingleSegments(ownPlace(laptop), "wg0")
      await Promise.all([serveEcho(printer), serveEcho(placeOf(b, "b"))])
      const tap = await UnderlayTap.start(cluster)
      const streams = [
        await TcpStream.open(ownPlace(laptop), addressOf(b, "b")),
        await TcpStream.open(placeOf(b, "b"), "192.168.7.2"),
      ]
      b.ovl(SECURE)
      expect(await isClear(tap, ...streams)).toBe(false)
    }),
  )

  testUnless(whyNoDocker())("of containers, and an unchanged Compose file keeps the network secure", async () => {
    const { cluster, one, two, close } = await startDockerLab([], "current")
    try {
      const file = join(cluster.scratch, "app/compose.yaml")
      const service = (name: string) =>
        `${name}: {image: busybox, command: sleep 600, stop_signal: KILL, container_name: ${name}}`
      const write = (options: string) =>
        Bun.write(
          file,
          `services: {${service("web")}, ${service("db")}}\nnetworks: {default: {name: red, driver: ovl, ipam: {driver: ovl}${options}}}\n`,
        )
      const compose = ({ node }: typeof one, line: string) =>
        node.machine.run(`${DEBIAN_COMPOSE} -f ${file} ${line}`, LONG)
      const up = async () => {
        compose(one, "up -d web")
        await one.endpoint("web")
        await two.hasNetwork("red")
        compose(two, "up -d db")
        const address = bareIp((await two.endpoint("db")).ip!)
        const [web, db] = [one, two].map((host, at) => ({
          machine: host.node.machine,
          netns: `/proc/${host.pidOf(at === 0 ? "web" : "db")}/ns/net`,
        }))
        return streamBetween(web!, db!, address)
      }
      await write("")
      const tap = await UnderlayTap.start(cluster)
      let stream = await up()
      one.node.ovl(SECURE)
      expect({ isClear: await isClear(tap, stream), bytes: stream.segmentBytes }).toEqual({
        isClear: false,
        bytes: 1338,
      })
      for (const options of ["", ', driver_opts: {multicast: "true"}', ', driver_opts: {encrypted: "true"}']) {
        await stream.stop()
        for (const host of [two, one]) compose(host, "down")
        await write(options)
        stream = await up()
        expect({ options, isClear: await isClear(tap, stream) }).toEqual({ options, isClear: false })
      }
    } finally {
      await close()
    }
  })
})

describeAsRoot("the change", () => {
  test("moves the open connections of a service's published port to the tunnel, also on a node without an endpoint", () =>
    withNodes(PAIR, async ([a, b], cluster) => {
      const { outside } = cluster
      for (const [at, machine] of [outside, a.machine, b.machine].entries())
        machine.run(`ip addr add fd00:1::${at + 1}/64 dev eth0 nodad`)
      b.machine.run("ip -6 route add default via fd00:1::1")
      a.ovl("network create red --subnet 10.65.1.0/24 --subnet fd00:65::/64")
      for (const name of ["web1", "web2"]) {
        b.ovl(`run -d --network red --name ${name} --alias member`)
        await serveEcho(placeOf(b, name))
      }
      a.ovl(
        `service create web --network red --select member --port ${ECHO_PORT} --publish 7101:${ECHO_PORT} --check none`,
      )
      sendSingleSegments(ownPlace({ machine: outside }))
      const open = (machine: TestHost, address: string) => TcpStream.open(ownPlace({ machine }), address, 7_101)
      const local = await Promise.all([
        open(a.machine, "127.0.0.1"),
        open(b.machine, "127.0.0.1"),
        open(a.machine, "fd00:1::2"),
      ])
      const toOwnAddress = await open(a.machine, a.address)
      const remote = await Promise.all([a.address, a.address, b.address, "fd00:1::2"].map((to) => open(outside, to)))
      b.ovl(SECURE)
      for (const stream of [...remote, ...local]) await stream.flows()
      await until(() => !toOwnAddress.isOpen, "the connection that cannot learn the MTU is reset")
      // The clients' own packets cross the underlay too, so only UDP is captured.
      const capture = a.machine.start("tcpdump -i eth0 -n -l -A udp")
      await until(() => capture.stderr.includes("listening on"), "the capture listens")
      for (const stream of [...remote, ...local, await open(a.machine, a.address)]) await stream.flows()
      await until(() => capture.stdout.includes(".4794"), "the capture has packets of the tunnel")
      expect(capture.stdout.includes(SECRET)).toBe(false)
    }))

  test("is refused while the tunnel is blocked with --no-fallback, and passes a firewall that drops by default", () =>
    withNodes({ ...PAIR, fallback: false }, async ([a, b], cluster) => {
      await shareNetwork([a, b])
      const stream = await streamOf(a, b)
      const drop = "type filter hook ingress device eth0 priority 0; udp dport 4794 drop;"
      b.machine.run(`nft add table netdev provider { chain c { ${drop} }; }`)
      expect(a.try(SECURE, LONG)).toMatchObject({
        status: 4,
        stderr: expect.stringContaining("no packet passes the tunnel between a and b"),
      })
      await stream.flows()
      await until(() => a.nodes().every(({ tunnel }) => !tunnel), "the tunnels are gone")
      expect([a, b].map((node) => node.network("red").secure)).toEqual([false, false])
      b.machine.run("nft delete table netdev provider")
      dropInput(b, "-p udp -m multiport ! --dports 4789,4794")
      a.ovl(SECURE, LONG)
      expect(await isClear(await UnderlayTap.start(cluster), stream)).toBe(false)
    }))

  test("is refused for a fixed MTU and for a router to an unencrypted network, unless one file changes both", () =>
    withNodes(PAIR, async ([a, b]) => {
      a.ovl("network create fixed --mtu 1450")
      expect(a.try("network update fixed --secure").stderr).toMatch(/fixed at 1450, and node [ab] carries only 1390/)
      const file = (settings: string) =>
        `{name: f, networks: {red: {subnet: 10.65.1.0/24${settings}}, blue: {subnet: 10.65.2.0/24${settings}}}}`
      a.ovl("apply -", { input: file("") })
      a.ovl("run -d --network red --name a")
      b.ovl("run -d --network red,blue --name gw")
      a.ovl("route add red --to 10.65.2.0/24 --via gw")
      for (const name of ["red", "blue"])
        expect(a.try(`network update ${name} --secure`).stderr).toContain("workload gw on node b routes between")
      expect(a.ovl("apply -", { input: file(", secure: true") })).toContain("~ network red (secure: false -> true)")
      expect(b.ovl("history")).toContain("cannot be undone: network blue stays secure")
      expect(a.ovl("apply -", { input: file("") })).not.toContain("secure")
      expect({ secure: a.network("red").secure, passes: pings(a, "a", "gw") }).toEqual({ secure: true, passes: true })
    }))

  test("works for a tenant's token, with a limited node", () =>
    withNodes({ nodes: ["a", "b", "c"], start: false }, async ([a, b, c], cluster) => {
      await a.serve()
      await b.join(a)
      a.ovl("tenant create acme")
      const token = a.ovl("token create --limited --tenant acme")
      await c.launch(["join", a.address, "--token", token, "--name", "c", "--advertise", c.address])
      for (const node of [a, b, c]) node.machine.env.OVL_TENANT = "acme"
      a.ovl("network create red --subnet 10.65.1.0/24")
      for (const [at, node] of [a, b, c].entries())
        node.ovl(`run -d --network red --name ${node.name} --ip 10.65.1.1${at}`)
      const place = (node: TestNode) => ({
        machine: node.machine,
        netns: node.json<{ netns: string }>(`endpoint inspect ${node.name}`).netns,
      })
      const tap = await UnderlayTap.start(cluster)
      const streams = [
        await streamBetween(place(a), place(b), "10.65.1.11"),
        await TcpStream.open(place(c), "10.65.1.11"),
      ]
      b.ovl(SECURE, { env: { OVL_TOKEN: a.ovl("token create --access write --tenant acme") } })
      expect(await isClear(tap, ...streams)).toBe(false)
    }))

  test("names a node that is down, which sends nothing unencrypted once it is back, even while its tunnel fails", () =>
    withNodes({ nodes: ["a", "b", "c"] }, async ([a, b, c], cluster) => {
      await shareNetwork([a, b, c])
      const tap = await UnderlayTap.start(cluster)
      const stream = await streamOf(c, b)
      await c.stop("SIGKILL")
      expect(a.try(SECURE, LONG)).toMatchObject({
        status: 0,
        stderr: expect.stringMatching(/failed nodes lack the change: c[\s\S]*may still send unencrypted/),
      })
      c.machine.sh(
        'socket=\'import socket, time; s = socket.socket(2, 2); s.bind(("", 4794)); time.sleep(600)\'; python3 -Sc "$socket" >/dev/null 2>&1 & echo $! > /run/holder',
      )
      await until(() => c.machine.run("ss -Hlun").includes(":4794"), "the tunnel's port is taken")
      await c.resume()
      await until(() => c.network("red").secure, "c has the change")
      await tap.forget()
      expect(pings(c, "c", "b", { waitSeconds: 1 })).toBe(false)
      c.machine.sh("kill $(cat /run/holder)")
      await stream.flows()
      expect(await tap.contains(SECRET)).toBe(false)
    }))

  test("survives the loss of the leader and of a member's power while it runs", async () => {
    const cluster = await startServers(["s1", "s2", "s3"], ["c"])
    try {
      const servers = cluster.nodes.slice(0, 3)
      const client = cluster.node("c")
      await client.join(servers[0]!)
      await shareNetwork(servers)
      client.ovl("run -d --network red --name c --restart always")
      const leader = await leaderOf(servers)
      const [from, to] = servers.filter((each) => each !== leader) as [TestNode, TestNode]
      const tap = await UnderlayTap.start(cluster)
      const stream = await streamOf(from, to)
      // The client's firewall holds the command between the start of the tunnels and the change.
      client.machine.run(
        "nft add table inet hold { chain c { type filter hook input priority -10; iifname ovl-wg drop; }; }",
      )
      const command = from.machine.start([...from.program, ...SECURE.split(" ")])
      await until(() => from.nodes().every(({ tunnel }) => tunnel), "all nodes have started their tunnels")
      await Promise.all([leader.stop("SIGKILL"), cluster.powerOff(client)])
      const { status, stderr } = await command.ended
      expect({ status, stderr }).toMatchObject({
        status: 0,
        stderr: expect.stringContaining(`change: c, ${leader.name}`),
      })
      expect(await isClear(tap, stream)).toBe(false)
      await cluster.powerOn(client)
      client.machine.sh(NEW_BOOT_ID)
      await Promise.all([leader.resume(), client.resume()])
      await succeeds(from, SECURE)
      for (const node of [leader, client])
        await until(
          () => pings(node, node.name, to.name, { mtu: 1390, waitSeconds: 1 }),
          `${node.name} is connected`,
          60_000,
        )
      expect(await tap.contains(SECRET)).toBe(false)
    } finally {
      await cluster.close()
    }
  })

  test("holds on servers that are killed as it returns, and start without a leader", async () => {
    const cluster = await startServers(["s1", "s2", "s3"])
    try {
      await shareNetwork(cluster.nodes)
      const leader = await leaderOf(cluster.nodes)
      const tap = await UnderlayTap.start(cluster)
      leader.ovl(SECURE)
      await Promise.all(cluster.nodes.map((node) => node.stop("SIGKILL")))
      for (const node of cluster.nodes) {
        await node.resume()
        pings(node, node.name, node.name === "s1" ? "s2" : "s1", { waitSeconds: 1 })
        const found = { node: node.name, secure: node.network("red").secure, isClear: await tap.contains(SECRET) }
        expect(found).toEqual({ node: node.name, secure: true, isClear: false })
        await node.stop()
      }
    } finally {
      await cluster.close()
    }
  })

  test("names a node that is down without an endpoint, since it can start a stopped container without a server", () =>
    withNodes(PAIR, async ([a, b]) => {
      for (const name of ["red", "blue"]) a.ovl(`network create ${name}`)
      await b.stop()
      const input = "{name: f, networks: {blue: {secure: true}}}"
      for (const line of [SECURE, "apply - --adopt", "apply -"])
        expect({ line, ...a.try(line, { ...LONG, input }) }).toMatchObject({
          status: 0,
          stderr: expect.stringMatching(/failed nodes lack the change: b[\s\S]*may still send unencrypted/),
        })
    }))

  test("is undone by no file and no prune, and the network's removal warns", () =>
    withNodes({ nodes: ["a"] }, async ([a]) => {
      const apply = (settings: string) => a.try("apply -", { input: `{name: f, networks: {red: {${settings}}}}` })
      apply("secure: false")
      a.ovl(SECURE)
      const refused = { status: 4, stderr: expect.stringContaining("cannot become unencrypted") }
      expect(apply("secure: false")).toMatchObject(refused)
      expect(apply("subnet: 10.65.9.0/24")).toMatchObject({ stdout: expect.stringContaining("-+ network red") })
      expect(apply("subnet: 10.65.9.0/24, secure: false")).toMatchObject(refused)
      expect(a.ovl("network prune --yes")).toBe("")
      expect(a.network("red").secure).toBe(true)
      expect(a.try("network rm red")).toMatchObject({ status: 0, stderr: expect.stringContaining("unencrypted") })
    }))

  test("is undone by a restore with a warning in the status, also where no client node has seen it", async () => {
    const cluster = await startServers(["a", "b"])
    try {
      const a = cluster.node("a")
      a.ovl("network create red")
      a.ovl("network create blue --secure")
      const backup = await saveBackup(cluster, a)
      a.ovl(SECURE)
      await cluster.node("b").stop()
      await replaceMachine(cluster, a)
      await a.launch(["serve", "--advertise", a.address, "--restore", ...backup])
      const warned = () =>
        a.status().problems.flatMap(({ message }) => /unencrypted networks: (.*)/.exec(message)?.[1] ?? [])
      expect(warned()).toEqual(["red"])
      await succeeds(a, SECURE)
      expect(warned()).toEqual([])
    } finally {
      await cluster.close()
    }
  })

  test("is made again after the server's disk went back, and a restore that undoes it warns", () =>
    withNodes(PAIR, async ([a, b], cluster) => {
      a.ovl("network create red")
      b.ovl("run -d --network red --name b")
      const backup = await saveBackup(cluster, a)
      const copy = `${a.dataDir}-copy`
      await a.stop()
      cpSync(a.dataDir, copy, { recursive: true })
      await a.resume()
      await succeeds(b, SECURE)
      await a.stop("SIGKILL")
      rmSync(a.dataDir, { recursive: true })
      renameSync(copy, a.dataDir)
      await a.resume()
      await untilReported(a, "network red is secure again")
      expect(a.network("red").secure).toBe(true)
      a.ovl("backup accept-loss")

      await replaceMachine(cluster, a)
      await a.launch(["serve", "--advertise", a.address, "--restore", ...backup])
      expect(a.daemon!.stderr).toMatch(/brought back unencrypted networks: red/)
      await untilReported(a, "network red lost the setting --secure")
      a.ovl("run -d --network red --name a")
      expect(pings(a, "a", "b", { mtu: 1450 })).toBe(true)
      a.ovl(SECURE)
      expect(pings(a, "a", "b", { mtu: 1390 })).toBe(true)
    }))

  test("keeps a workload off an unencrypted successor, also on a node that was down", () =>
    withNodes({ nodes: ["a", "b", "c"] }, async ([a, b, c]) => {
      await shareNetwork([a, b, c])
      await c.stop()
      a.ovl(SECURE, LONG)
      a.ovl("network rm red --force", LONG)
      a.ovl("network create red")
      await c.resume()
      for (const node of [b, c]) await untilReported(node, "which is no longer secure")
      a.ovl(SECURE)
      await until(() => a.network("red").endpoints.length === 3, "the workloads are back")
    }))

  test("keeps the workloads of a lab whose file gains `secure`", async () => {
    const host = await TestHost.start("machine")
    const scratch = scratchDirectory()
    const machine = new LabCommands(host)
    const file = join(scratch.path, "lab.yaml")
    const up = async (settings: string) => {
      const workloads = "{a: {node: n1, network: red}, b: {node: n2, network: red}}"
      const nodes = "{n1: {role: server}, n2: {}}"
      await Bun.write(file, `{name: gains, nodes: ${nodes}, networks: {red: {${settings}}}, workloads: ${workloads}}`)
      expect(done(await machine.ovl("lab", "up", file))).toBe("done")
      const { stdout } = await machine.ovl("lab", "exec", "n1", "--", "ovl", "network", "ls", "--json")
      const { id, secure, endpoints } = (JSON.parse(stdout) as NetworkView[])[0]!
      return { id, secure, endpoints: endpoints.map((each) => each.id) }
    }
    try {
      const { id, endpoints } = await up("")
      expect(await up("secure: true")).toEqual({ id, endpoints, secure: true })
      expect(await machine.failures()).toEqual([])
    } finally {
      await machine.ovl("lab", "down")
      await host.close()
      scratch.remove()
    }
  })
})
