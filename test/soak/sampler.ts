/** Measures the daemons and their machines from outside, by /proc and the system's tools. */
import { readdirSync, readFileSync, readlinkSync, statSync } from "node:fs"
import { tryOr } from "../../src/base/errors.ts"
import { NONCES_KEPT } from "../../src/cluster/stream/revision-nonces.ts"
import { NONCES_PREFIX } from "../../src/model/store/keys.ts"
import { inspectSnapshot } from "../../src/store/snapshot/check.ts"
import type { TestNode } from "../support/cluster.ts"
import type { SoakCluster } from "./cluster.ts"
import type { Series } from "./growth.ts"
import { send, TIMEOUT_MS } from "./requests.ts"

/** Shell commands that print one line for each object, except for the elements of sets that the kernel lets expire. */
const OBJECTS = {
  "links, routes, rows": `ip -o link; ip route show table all; ip rule
    for ns in /run/netns/1-*; do
      [ -e $ns ] && nsenter --net=$ns sh -c 'ip -o link; ip neigh show nud permanent; bridge fdb; nft list ruleset'
    done | grep -v ' expires '`,
  "firewall rules": "iptables-save | grep -v '^#'; nft list ruleset | grep -v ' expires '",
  "mounts, namespaces": "cat /proc/mounts; ip netns list-id",
  processes: "grep -sLxE 'bash|grep|wc' /proc/[0-9]*/comm",
  files: "find /run $DATA",
}

/** Bun keeps the input of an ended child process open until the next garbage collection. */
const CHILD_INPUT = "/memfd:spawn_stdio_stdin"

export class Sampler {
  readonly series: Series[] = []
  readonly #cluster: SoakCluster
  readonly #logBytes = new Map<TestNode, number>()
  /** The inodes of each daemon's CHILD_INPUT at the last sample. */
  readonly #childInputs = new Map<TestNode, number[]>()
  #rounds = 0

  constructor(cluster: SoakCluster) {
    this.#cluster = cluster
  }

  /** Adds a value to every series. Call it between two rounds, when the activities have removed their objects. */
  async sample(rounds: number): Promise<void> {
    const { nodes, restarted, labHost } = this.#cluster
    for (const node of nodes) {
      if (node !== restarted) this.#sampleDaemon(node, rounds - this.#rounds)
      this.#sampleMachine(node, node.dataDir)
    }
    this.#sampleMachine(labHost, "/var/lib")
    await this.#sampleRecords(nodes[0]!)
    this.#rounds = rounds
  }

  /**
   * The free pages of the store's file would hide forgotten records for a long time; a backup has none. Revision nonces
   * come at one a second, and so reach their limit only after 68 minutes. Only those beyond that limit are counted.
   */
  async #sampleRecords(server: TestNode): Promise<void> {
    let bytes = 0
    let nonces = 0
    const backup = await send(server, "/api/v1/backup", { signal: AbortSignal.timeout(TIMEOUT_MS) })
    await inspectSnapshot(backup.body!, ({ key, value }) => {
      if (key.startsWith(NONCES_PREFIX) && ++nonces <= NONCES_KEPT) return
      bytes += key.length + value.length
    })
    this.#add(server, "records, bytes", "size", bytes)
  }

  #sampleDaemon(node: TestNode, newRounds: number): void {
    const { pid, stderr } = node.daemon!
    if (pid === null) throw new Error(`the daemon of ${node.name} has ended: ${stderr.slice(-2_000)}`)
    const status = readFileSync(`/proc/${pid}/status`, "utf8")
    const megabytes = (field: string) => Number(new RegExp(`^${field}:\\s+(\\d+)`, "m").exec(status)![1]) / 1_024
    // RssAnon leaves out the program and the store, whose pages the kernel takes back when it needs them.
    this.#add(node, "memory, MB", "size", megabytes("RssAnon"))
    // VmData shows an allocator that keeps reserving arenas which it hardly uses (oven-sh/bun#42652).
    this.#add(node, "reserved memory, MB", "size", megabytes("VmData"))
    this.#add(node, "descriptors", "count", this.#countDescriptors(node, pid))
    this.#add(node, "log, bytes a round", "rate", (stderr.length - (this.#logBytes.get(node) ?? 0)) / newRounds)
    this.#logBytes.set(node, stderr.length)
  }

  /** The input of a child process counts from the second sample that finds it. */
  #countDescriptors(node: TestNode, pid: number): number {
    const paths = readdirSync(`/proc/${pid}/fd`).map((fd) => `/proc/${pid}/fd/${fd}`)
    const inodeOfInput = (path: string) => (readlinkSync(path).startsWith(CHILD_INPUT) ? [statSync(path).ino] : [])
    const inputs = paths.flatMap((path) => tryOr([], () => inodeOfInput(path)))
    const former = this.#childInputs.get(node) ?? []
    this.#childInputs.set(node, inputs)
    return paths.length - inputs.filter((inode) => !former.includes(inode)).length
  }

  #sampleMachine(node: TestNode, data: string): void {
    const counts = Object.values(OBJECTS).map((command) => `{ ${command}; } | wc -l`)
    const script = [...counts, "du -skc /run $DATA | tail -n 1"].join("\n")
    const lines = node.machine.sh(script, { env: { DATA: data } }).split("\n")
    const next = () => Number.parseInt(lines.shift()!, 10)
    for (const name of Object.keys(OBJECTS)) this.#add(node, name, "count", next())
    this.#add(node, "data, kB", "size", next())
  }

  #add({ name: machine }: TestNode, name: string, kind: Series["kind"], value: number): void {
    const series = this.series.find((each) => each.machine === machine && each.name === name)
    if (series) series.values.push(value)
    else this.series.push({ machine, name, kind, values: [value] })
  }
}
