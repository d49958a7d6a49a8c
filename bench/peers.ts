/** Ten thousand remote endpoints written to a new VXLAN device by netlink, beside `bridge -batch` and `ip -batch`. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { fdb, link, type NetlinkSocket, neigh } from "../src/netlink/index.ts"
import { run, scratchDirectory, TestHost } from "../test/support/host.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { grouped } from "./figures.ts"
import { type Pair, pairedRow } from "./rows.ts"
import { timed } from "../test/support/statistics.ts"
import { versioned } from "./versions.ts"

const PEERS = 10_000
const ROUNDS = 7

interface Peer {
  ip: string
  mac: string
  vtep: string
}

async function measure(): Promise<Row[]> {
  using scratch = scratchDirectory()
  const peers = Array.from({ length: PEERS }, (_, i) => peer(i))
  const files = batchFiles(scratch.path, peers)
  const pairs: Pair[] = []
  for (let round = 0; round < ROUNDS; round++) {
    const tools = await timedOnFreshVxlan((host) => host.enter(() => byTools(files)))
    const ours = await timedOnFreshVxlan(({ socket }) => byNetlink(socket, peers))
    pairs.push([ours, tools])
  }
  const what = `FDB and neighbour rows of ${grouped(PEERS)} peers, written by ovl's netlink code without a daemon`
  return [pairedRow(what, "ms", `batch files for ${versioned("iproute2", ["ip", "-V"])}`, pairs)]
}

function peer(index: number): Peer {
  const high = index >> 8
  const low = index & 255
  const hex = (byte: number) => byte.toString(16).padStart(2, "0")
  return {
    ip: `10.65.${high}.${low}`,
    mac: `02:42:0a:41:${hex(high)}:${hex(low)}`,
    vtep: `192.168.${index % 8}.51`,
  }
}

/** Measures `work` alone: the VXLAN device and the host's socket exist before. */
async function timedOnFreshVxlan(work: (host: TestHost) => void): Promise<number> {
  await using host = await TestHost.start("peers")
  host.run("ip link add vxlan1 type vxlan id 42 dstport 4789 nolearning proxy")
  link.set(host.socket, "vxlan1", { up: true })
  return await timed(() => work(host))
}

/** All rows in one batch, as the daemon does. */
function byNetlink(socket: NetlinkSocket, peers: readonly Peer[]): void {
  const index = link.indexOf(socket, "vxlan1")
  if (index === null) throw new Error("no vxlan1")
  const batch = socket.batch()
  for (const { ip, mac, vtep } of peers) {
    fdb.replace(batch, { index, mac, dst: vtep })
    neigh.replace(batch, { index, ip, mac })
  }
  batch.commit()
}

interface BatchFiles {
  bridge: string
  ip: string
}

function batchFiles(directory: string, peers: readonly Peer[]): BatchFiles {
  const files = { bridge: join(directory, "bridge.batch"), ip: join(directory, "ip.batch") }
  const fdbLines = peers.map(({ mac, vtep }) => `fdb replace ${mac} dev vxlan1 dst ${vtep} self permanent\n`)
  const neighLines = peers.map(({ ip, mac }) => `neigh replace ${ip} lladdr ${mac} dev vxlan1 nud permanent\n`)
  writeFileSync(files.bridge, fdbLines.join(""))
  writeFileSync(files.ip, neighLines.join(""))
  return files
}

function byTools(files: BatchFiles): void {
  run(["bridge", "-batch", files.bridge])
  run(["ip", "-batch", files.ip])
}

export const peers: Benchmark = {
  name: "peers",
  summary: "10,000 FDB and neighbour rows by netlink, beside bridge -batch and ip -batch",
  run: measure,
}
