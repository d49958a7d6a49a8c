/** Whole processes, as a runtime or a user starts them: CNI's ADD beside the reference plugin, `ovl version` beside docker, and `ovl ps`. */
import { writeFileSync } from "node:fs"
import { type TestNode, withCluster } from "../test/support/cluster.ts"
import type { Benchmark, Row } from "./benchmark.ts"
import { pairedRow } from "./rows.ts"
import { Shell } from "./shell.ts"
import { timed } from "../test/support/statistics.ts"
import { inTurn, type Side } from "./turns.ts"
import { requireOnPath, versioned } from "./versions.ts"

const ROUNDS = { rounds: 40, warmUp: 10 }
/** Of Debian's package containernetworking-plugins. */
const PLUGINS = "/usr/lib/cni"
/** What ovl gives a container too: an address, a default route and NAT. */
const BRIDGE = {
  type: "bridge",
  isDefaultGateway: true,
  ipMasq: true,
  ipam: { type: "host-local", subnet: "10.65.10.0/24", dataDir: "/run/ipam" },
}

function run(): Promise<Row[]> {
  return withCluster({ nodes: ["ovl"] }, async (cluster) => {
    const node = cluster.node("ovl")
    const other = await cluster.addNode("reference")
    node.ovl("network create red --subnet 10.65.10.0/24")
    const shell = new Shell(node.machine)
    const otherShell = new Shell(other.machine)
    const ovl = node.program.join(" ")
    const start = (line: string) => () => timed(() => shell.run(`${line} >/dev/null`))
    try {
      const adds = await inTurn(
        ROUNDS,
        adding(node, shell, ovl, { type: "ovl" }),
        adding(other, otherShell, `${PLUGINS}/bridge`, BRIDGE),
      )
      const starts = await inTurn(ROUNDS, start(`${ovl} version`), start(`${requireOnPath("docker")} --version`))
      const lists = await inTurn(ROUNDS, start(`${ovl} ps`), start(`${ovl} version`))
      const plugins = versioned("CNI plugins", ["dpkg-query", "--show", "containernetworking-plugins"])
      return [
        pairedRow("CNI ADD, the whole process", "ms", `\`bridge\` with NAT, of ${plugins}`, adds),
        pairedRow("`ovl version`, the whole process", "ms", `\`--version\` of ${versioned("docker")}`, starts),
        pairedRow("`ovl ps`, the whole process", "ms", "`ovl version`", lists),
      ]
    } finally {
      await Promise.all([shell.close(), otherShell.close()])
    }
  })
}

/** The first container stays, and with it the network. */
function adding({ machine }: TestNode, shell: Shell, plugin: string, config: object): Side {
  writeFileSync(machine.file("/run/red.json"), JSON.stringify({ cniVersion: "1.0.0", name: "red", ...config }))
  return async (round) => {
    const id = `c${round}`
    const variables = `CNI_CONTAINERID=${id} CNI_NETNS=/run/netns/${id} CNI_IFNAME=eth0 CNI_PATH=${PLUGINS}`
    const call = (command: string) => `CNI_COMMAND=${command} ${variables} ${plugin} </run/red.json >/dev/null`
    await shell.run(`ip netns add ${id}`)
    const duration = await timed(() => shell.run(call("ADD")))
    if (round > 0) await shell.run(call("DEL"))
    return duration
  }
}

export const runtimes: Benchmark = {
  name: "runtimes",
  summary: "CNI ADD beside the reference bridge plugin; ovl version beside docker's client; ovl ps",
  run,
}
