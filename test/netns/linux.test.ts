/** Namespaces, mounts, entering workloads and raw frames, on the real kernel. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { existsSync, mkdirSync, readdirSync, readFileSync, readlinkSync, writeFileSync } from "node:fs"
import { stat } from "node:fs/promises"
import { join } from "node:path"
import { tryOr } from "../../src/base/errors.ts"
import { WAITING_CLOSES_MAX } from "../../src/linux/files/background-close.ts"
import { listMounts, mount, mountTmpfs, MS_BIND, setPropagation, unmount } from "../../src/linux/files/mounts.ts"
import {
  createPinnedNamespace,
  deleteNamespace,
  ensureNamespaceDirectory,
  isNamespace,
  listNamespaces,
  namespaceId,
  releaseNamespaceDirectory,
  sameNamespace,
  withNamespace,
} from "../../src/linux/namespaces.ts"
import { PacketSocket } from "../../src/linux/net/packet-socket.ts"
import { link } from "../../src/netlink/index.ts"
import { describeAsRoot } from "../support/needs.ts"
import { hostsOfGroup, run, scratchDirectory } from "../support/host.ts"
import { until } from "../support/wait.ts"

const startHost = hostsOfGroup()
let cleanup: DisposableStack
let scratch: string

beforeEach(() => {
  cleanup = new DisposableStack()
  scratch = cleanup.use(scratchDirectory()).path
})
afterEach(() => cleanup.dispose())

/** Opens and closes packet sockets. The returned function counts those of them that the process still has. */
async function closeSockets(count: number): Promise<() => number> {
  const { netns } = await startHost("closing")
  const sockets = Array.from({ length: count }, () => PacketSocket.open({ namespace: netns, device: "lo" }))
  const fileOf = ({ fd }: PacketSocket) => tryOr(null, () => readlinkSync(`/proc/self/fd/${fd}`))
  const files = sockets.map(fileOf)
  for (const socket of sockets) socket.close()
  return () => sockets.filter((socket, at) => fileOf(socket) === files[at]).length
}

describeAsRoot("namespaces", () => {
  test("are created, pinned, listed and removed", () => {
    const directory = join(scratch, "netns")
    mkdirSync(directory)
    const path = join(directory, "one")
    const home = namespaceId()
    createPinnedNamespace(path)
    expect(namespaceId()).toEqual(home)
    expect(isNamespace(path)).toBe(true)
    expect(sameNamespace(path, "/proc/self/ns/net")).toBe(false)
    expect(() => createPinnedNamespace(path)).toThrow("EEXIST")
    expect(isNamespace(path)).toBe(true)
    writeFileSync(join(directory, "two-interrupted"), "")
    expect(listNamespaces(directory)).toEqual([
      { name: "one", path, id: namespaceId(path) },
      { name: "two-interrupted", path: join(directory, "two-interrupted"), id: null },
    ])
    expect(listNamespaces(join(directory, "nowhere"))).toEqual([])
    expect(deleteNamespace(path)).toBe(true)
    expect(deleteNamespace(path)).toBe(false)
    expect(deleteNamespace(join(directory, "two-interrupted"))).toBe(true)
    expect(readdirSync(directory)).toEqual([])
    expect(() => createPinnedNamespace(join(directory, "no", "such", "directory"))).toThrow("ENOENT")
  })

  test("withNamespace returns, also after an exception and when nested", async () => {
    const one = await startHost("one")
    const two = await startHost("two")
    const home = namespaceId()
    expect(() =>
      withNamespace(one.netns, () => {
        expect(namespaceId()).toEqual(namespaceId(one.netns))
        withNamespace(two.fd, () => expect(namespaceId()).toEqual(namespaceId(two.netns)))
        expect(namespaceId()).toEqual(namespaceId(one.netns))
        throw new Error("from inside")
      }),
    ).toThrow("from inside")
    expect(namespaceId()).toEqual(home)
    expect(() => withNamespace(join(scratch, "nowhere"), () => 1)).toThrow("ENOENT")
    expect(namespaceId()).toEqual(home)
    expect(one.enter(() => run("readlink /proc/self/ns/net").trim())).toBe(`net:[${namespaceId(one.netns).ino}]`)
  })

  test("the directory of namespaces works with ip netns and is released again", () => {
    const directory = join(scratch, "run-netns")
    cleanup.defer(() => void unmount(directory, { detach: true }))
    expect(ensureNamespaceDirectory(directory)).toBe(true)
    expect(ensureNamespaceDirectory(directory)).toBe(false)
    const [mounted] = listMounts().filter((one) => one.target === directory)
    expect(mounted!.tags.join()).toContain("shared:")
    createPinnedNamespace(join(directory, "x"))
    expect(releaseNamespaceDirectory(directory)).toBe(false)
    deleteNamespace(join(directory, "x"))
    expect(releaseNamespaceDirectory(directory)).toBe(true)
    expect(releaseNamespaceDirectory(directory)).toBe(false)
    expect(existsSync(directory)).toBe(false)
  })
})

describeAsRoot("mounts", () => {
  test("bind mounts, tmpfs and propagation", () => {
    const source = join(scratch, "source")
    const target = join(scratch, "target")
    mkdirSync(source)
    mkdirSync(target)
    cleanup.defer(() => void unmount(target, { detach: true }))
    writeFileSync(join(source, "file"), "seen")
    mount(source, target, "none", MS_BIND)
    expect(readFileSync(join(target, "file"), "utf8")).toBe("seen")
    expect(unmount(target)).toBe(true)
    expect(unmount(target)).toBe(false)
    expect(unmount(join(scratch, "nowhere"))).toBe(false)
    mountTmpfs(target, { mode: 0o700, sizeBytes: 65_536 })
    setPropagation(target, "private")
    expect(listMounts().find((one) => one.target === target)).toMatchObject({ type: "tmpfs", tags: [] })
    setPropagation(target, "shared")
    expect(
      listMounts()
        .find((one) => one.target === target)!
        .tags.join(),
    ).toContain("shared:")
    expect(() => writeFileSync(join(target, "big"), "x".repeat(100_000))).toThrow("ENOSPC")
    expect(unmount(target, { detach: true })).toBe(true)
  })
})

describeAsRoot("entering a workload", () => {
  const source = (name: string) => JSON.stringify(join(import.meta.dir, "..", "..", "src", "linux", name))

  /** Runs a script in a separate Bun process, because entering a namespace is permanent. */
  function script(body: string): Bun.Subprocess<"ignore", "pipe", "pipe"> {
    const imports = `
      import { enterProcess, newNamespaces } from ${source("process/process.ts")}
      import { execProgram } from ${source("process/exec.ts")}
      import { MS_BIND, mount } from ${source("files/mounts.ts")}
      import { enterNetwork, sethostname } from ${source("namespaces.ts")}
      const env = { PATH: "/usr/sbin:/usr/bin:/sbin:/bin" }\n`
    const child = Bun.spawn([process.execPath, "-e", imports + body], {
      stdin: "ignore",
      stdout: "pipe",
      stderr: "pipe",
    })
    cleanup.defer(() => child.kill(9))
    return child
  }

  test("a program in new namespaces, and a second one that enters them by pid", async () => {
    const here = await startHost("workload")
    const hosts = join(scratch, "hosts")
    const ready = join(scratch, "ready")
    writeFileSync(hosts, "10.65.10.2 namespace_01\n")
    const first = script(`
      enterNetwork(${JSON.stringify(here.netns)})
      newNamespaces(["mount", "uts"])
      mount(${JSON.stringify(hosts)}, "/etc/hosts", "none", MS_BIND)
      sethostname("namespace-01")
      execProgram(["sh", "-c", "echo $$ > ${ready}.new; mv ${ready}.new ${ready}; exec sleep 60"], env)`)
    await until(() => existsSync(ready) || first.exitCode !== null)
    if (first.exitCode !== null) throw new Error(await new Response(first.stderr).text())
    const pid = Number(readFileSync(ready, "utf8"))
    expect(pid).toBe(first.pid)
    const second = script(`
      enterProcess(${pid}, ["net", "mount", "uts"])
      execProgram(["sh", "-c", "hostname; cat /etc/hosts; readlink /proc/self/ns/net; exit 3"], env)`)
    expect(await second.exited).toBe(3)
    const ino = namespaceId(here.netns).ino
    expect(await new Response(second.stdout).text()).toBe(`namespace-01\n10.65.10.2 namespace_01\nnet:[${ino}]\n`)
    first.kill(9)
    await first.exited
    const late = script(`
      try { enterProcess(${pid}, ["net"]) } catch (error) { console.log(error.kind, error.message) }`)
    await late.exited
    expect(await new Response(late.stdout).text()).toStartWith(`not_found pidfd_open ${pid}: ESRCH`)
    expect(readFileSync("/etc/hosts", "utf8")).not.toContain("namespace_01")
  })
})

describeAsRoot("raw frames", () => {
  test("are sent and received over a veth pair", async () => {
    const left = await startHost("left")
    const right = await startHost("right")
    const peer = { name: "eth0", mac: "02:00:00:00:00:02", namespace: right.fd }
    link.add(left.socket, { kind: "veth", name: "eth0", mac: "02:00:00:00:00:01", up: true, peer })
    using observer = PacketSocket.open({ namespace: left.fd, device: "eth0" })
    using sender = PacketSocket.open({ namespace: left.netns, device: "eth0" })
    link.set(right.socket, "eth0", { up: true })
    using receiver = PacketSocket.open({ namespace: right.fd, device: "eth0", protocol: 0x88b5 })
    using other = PacketSocket.open({
      namespace: right.netns,
      device: link.indexOf(right.socket, "eth0")!,
      promiscuous: true,
    })
    expect(receiver.receive()).toBeNull()
    // Until the kernel has seen the carrier, a moment after `up`, it drops what is sent.
    await until(() => [left, right].every((one) => one.run("ip link show eth0").includes("state UP")))
    const frame = new Uint8Array(60)
    frame.set([2, 0, 0, 0, 0, 2, 2, 0, 0, 0, 0, 1, 0x88, 0xb5, 0xca, 0xfe])
    sender.send(frame)
    expect(receiver.receive()).toEqual({
      bytes: frame,
      outgoing: false,
      isForOtherHost: false,
      interfaceIndex: expect.any(Number),
    })
    expect(receiver.receive()).toBeNull()
    const ours = (one: { bytes: Uint8Array }) => one.bytes[12] === 0x88 && one.bytes[13] === 0xb5
    expect(other.drain(100).filter(ours)).toHaveLength(1)
    // A socket does not see what it sent itself, others on the interface do.
    expect(observer.drain(100).filter(ours)).toEqual([
      { bytes: frame, outgoing: true, isForOtherHost: false, interfaceIndex: expect.any(Number) },
    ])
    expect(sender.drain(100).filter(ours)).toEqual([])
    expect(() => PacketSocket.open({ namespace: left.netns, device: "nobody" })).toThrow("interface nobody: ENODEV")
    expect(() => PacketSocket.open({ namespace: left.netns, device: "a-name-of-more-than-15" })).toThrow("ENODEV")
  })

  test.each([40, WAITING_CLOSES_MAX + 10])("closing %d sockets closes each of them", async (count) => {
    const stillOpen = await closeSockets(count)
    await until(() => stillOpen() === 0, "all sockets are closed")
  })

  test("other work of the thread pool does not wait until many sockets are closed", async () => {
    const stillOpen = await closeSockets(40)
    // If the closes occupied every thread, each of these calls would wait for one of them.
    for (let calls = 0; calls < 30; calls++) await stat("/")
    expect(stillOpen()).toBeGreaterThan(0)
    await until(() => stillOpen() === 0, "all sockets are closed")
  })
})
