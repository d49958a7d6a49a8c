/** Which changes of the real kernel the watch is notified of. */
// Runs alone: the kernel gives a freed inode number to the next namespace of any process
import { statSync, writeFileSync } from "node:fs"
import { join, resolve } from "node:path"
import { afterEach, expect, test } from "bun:test"
import { NamespaceSockets } from "../../src/kernel/namespace-sockets.ts"
import { interfacesOf } from "../../src/kernel/observe/workload-interfaces.ts"
import { LinuxKernelWatch } from "../../src/kernel/watch/linux-kernel-watch.ts"
import { withNamespace } from "../../src/linux/namespaces.ts"
import { decodeNamespaceDump, dumpNamespace } from "../../src/netlink/index.ts"
import { describeAsRoot } from "../support/needs.ts"
import { hostsOfGroup, run, scratchDirectory, type TestHost } from "../support/host.ts"
import { blockThread, untilSync } from "../support/wait.ts"

/**
 * A namespace without notifications is hardly ever read, so the kernel must report every change that a reconcile would
 * repair.
 */
const CHANGES = `
  ip link set eth0 mtu 1400
  ip link set eth0 address 02:00:00:00:00:07
  ip link set eth0 alias somebody
  ip addr add 10.9.0.6/24 dev eth0
  ip addr del 10.9.0.6/24 dev eth0
  ip -6 addr add fd00::6/64 dev eth0 nodad
  ip -6 addr del fd00::6/64 dev eth0
  ip route replace default via 10.9.0.2
  ip route del default
  ip -6 route add default via fd00::2
  ip -6 route del default
  ip route add 10.10.0.0/16 dev eth0
  ip route flush 10.10.0.0/16
  ip route add 10.11.0.0/16 nhid 1
  ip nexthop del id 1
  ip -6 route add fd11::/64 nhid 2
  ip nexthop del id 2
  ip addr flush dev eth0 scope global
  sysctl -qw net.ipv6.conf.eth0.disable_ipv6=1
  ip link set eth0 down
  ip link set eth0 name eth7
  ip link del eth7`

/** The kernel frees a namespace a moment after its last use. */
const NAMESPACE_FREED_MS = 150
const INODE_TRIES = 25
/** Set elements whose notifications exceed the socket's buffer. */
const FLOOD_ELEMENTS = 200_000

const KERNEL = resolve(import.meta.dir, "../../src/kernel")
/** Runs in a network namespace of its own. */
const TAKEN_AWAY = `
  const { removeAntiSpoofTable, writeAntiSpoofTable } = require("${KERNEL}/anti-spoof/table.ts")
  const { HOST_NAMESPACE } = require("${KERNEL}/../model/kernel/dataplane.ts")
  const { NamespaceSockets } = require("${KERNEL}/namespace-sockets.ts")
  const { LinuxKernelWatch } = require("${KERNEL}/watch/linux-kernel-watch.ts")
  writeAntiSpoofTable(HOST_NAMESPACE, { place: "egress", ports: [] })
  const watch = new LinuxKernelWatch(new NamespaceSockets(), () => [])
  removeAntiSpoofTable(HOST_NAMESPACE)
  console.log(watch.read().rules)
  process.exit(0)`

describeAsRoot("kernel notifications", () => {
  const startHost = hostsOfGroup()
  let cleanup = new DisposableStack()
  afterEach(() => {
    cleanup.dispose()
    cleanup = new DisposableStack()
  })

  function watchOf(host: TestHost): LinuxKernelWatch {
    return host.enter(() => {
      const sockets = new NamespaceSockets()
      const watch = new LinuxKernelWatch(sockets, () => [])
      cleanup.defer(() => sockets.close())
      cleanup.defer(() => watch.close())
      return watch
    })
  }

  test("come from a new namespace that has the path and inode number of an old one", async () => {
    const watch = watchOf(await startHost("first-host"))
    const path = join(cleanup.use(scratchDirectory()).path, "replaced")
    writeFileSync(path, "")
    run(`unshare --net=${path} true`)
    cleanup.defer(() => void run(`umount -l ${path}`))
    watch.follow(new Set([path]))
    let isReused = false
    for (let tries = 1; !isReused && tries <= INODE_TRIES; tries++) {
      const { ino } = statSync(path)
      run(`umount -l ${path}`)
      blockThread(NAMESPACE_FREED_MS * tries)
      watch.willApply([{ op: "netns-add", ns: path }])
      run(`unshare --net=${path} true`)
      watch.poll()
      isReused = statSync(path).ino === ino
    }
    expect(isReused).toBe(true)
    watch.read()
    const before = watch.versionOf(path)
    withNamespace(path, () => run("ip link set lo up"))
    watch.read()
    expect(watch.versionOf(path)).not.toBe(before)
  })

  test("report changed anti-spoofing rules, whatever the back end of iptables", () => {
    using scratch = scratchDirectory()
    for (const backend of ["nf_tables", "legacy"]) {
      for (const program of ["iptables-save", "iptables-restore", "ip6tables-save", "ip6tables-restore"])
        writeFileSync(join(scratch.path, program), `#!/bin/sh\necho "${program} v1.8.9 (${backend})"\n`, {
          mode: 0o755,
        })
      const env = { ...process.env, PATH: `${scratch.path}:${process.env.PATH}` }
      const done = Bun.spawnSync(["unshare", "-n", process.execPath, "-e", TAKEN_AWAY], { env })
      expect([backend, done.stdout.toString().trim(), done.stderr.toString()]).toEqual([backend, "others", ""])
    }
  })

  test("that are lost on the socket of nf_tables may be of any namespace", async () => {
    const host = await startHost("flooded-host")
    const watch = watchOf(host)
    using scratch = scratchDirectory()
    const file = join(scratch.path, "flood.nft")
    const elements = Array.from({ length: FLOOD_ELEMENTS }, (_, n) => `${n} comment "${"x".repeat(120)}"`)
    writeFileSync(file, `table ip flood { set blocked { type mark; elements = { ${elements} }; }; }\n`)
    host.run(`nft -f ${file}`)
    expect(watch.read()).toMatchObject({ rules: "others", eventsLost: true })
  })

  test("change the version of a workload's rules with each change of them, and with nothing else", async () => {
    const watch = watchOf(await startHost("rules-host"))
    const workload = await startHost("rules-workload")
    expect(watch.rulesVersionOf(workload.netns)).toBeNull()
    watch.follow(new Set([workload.netns]))
    const changesVersion = (command: string) => {
      const before = watch.rulesVersionOf(workload.netns)
      workload.run(command)
      return watch.rulesVersionOf(workload.netns) !== before
    }
    const changes = [
      "add table ip t",
      "add chain ip t c",
      "add rule ip t c accept",
      "flush table ip t",
      "flush ruleset",
    ]
    expect(changes.filter((change) => !changesVersion(`nft ${change}`))).toEqual([])
    expect(["nft list ruleset", "ip link set lo mtu 1400"].filter(changesVersion)).toEqual([])
  })

  test("report any change in a workload", async () => {
    const host = await startHost("host")
    const workload = await startHost("workload")
    host.connect("port", workload, "eth0")
    for (const line of ["addr add 10.9.0.5/24 dev eth0", "-6 addr add fd00::5/64 dev eth0 nodad"])
      workload.run(`ip ${line}`)
    workload.run("ip nexthop add id 1 via 10.9.0.1 dev eth0")
    workload.run("ip nexthop add id 2 via fd00::1 dev eth0")
    const watch = watchOf(host)
    watch.follow(new Set([workload.netns]))
    const version = () => {
      watch.readPending()
      return watch.versionOf(workload.netns)
    }
    const state = () => JSON.stringify([...interfacesOf(decodeNamespaceDump(dumpNamespace(workload.fd)!))])
    for (const change of CHANGES.split("\n").map((line) => line.trim())) {
      if (change === "") continue
      const versionBefore = version()
      const before = state()
      workload.run(change)
      expect(state(), change).not.toBe(before)
      // The kernel reports an IPv6 address a moment later.
      untilSync(() => version() !== versionBefore, `the kernel reports: ${change}`, { pauseMs: 10 })
    }
    expect(watch.versionOf(workload.netns)).not.toBeNull()
  })
})
