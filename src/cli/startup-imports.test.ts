/** Keeps the start fast and the daemon small: large modules must be imported dynamically. */
import { expect, test } from "bun:test"
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join, relative } from "node:path"

const SOURCE = join(import.meta.dir, "..")
const transpiler = new Bun.Transpiler({ loader: "ts" })

/** All modules that `entry` imports statically, without type imports. */
function loadedWith(entry: string, seen = new Set<string>()): Set<string> {
  if (seen.has(entry)) return seen
  seen.add(entry)
  if (entry.endsWith(".json")) return seen
  for (const { path, kind } of transpiler.scanImports(readFileSync(entry, "utf8"))) {
    if (kind !== "import-statement") continue
    if (path.startsWith(".")) loadedWith(join(dirname(entry), path), seen)
    else seen.add(path)
  }
  return seen
}

function namesOf(loaded: Set<string>): string[] {
  return [...loaded].map((path) => (path.startsWith("/") ? relative(SOURCE, path) : path))
}

test("static imports of main.ts", () => {
  expect(namesOf(loadedWith(join(SOURCE, "main.ts"))).sort()).toEqual([
    "base/byte-text.ts",
    "base/codes/only-kinds.json",
    "base/error-kind.ts",
    "base/errors.ts",
    "cli/internal-commands.ts",
    "cli/io/arguments.ts",
    "main.ts",
    "node:fs",
    "node:path",
  ])
})

/** The model files that every command may load, for the global option `--tenant`. They import no other model file. */
const LIGHT_MODEL = ["model/name-rule.ts", "model/tenants/tenant-hints.ts"]

test.each(["cli/command-line.ts", "cli/io/system-runtime.ts", "client/client.ts"])(
  "%s loads nothing heavy",
  (entry) => {
    expect(existsSync(join(SOURCE, entry))).toBe(true)
    const loaded = namesOf(loadedWith(join(SOURCE, entry))).filter((name) => !LIGHT_MODEL.includes(name))
    const packages = loaded.filter((name) => !/\.(ts|json)$/.test(name) && !name.startsWith("node:"))
    expect(packages).toEqual([])
    const floors = new Set(loaded.filter((name) => name.includes("/")).map((name) => name.split("/")[0]))
    for (const floor of floors) expect(["base", "cli", "client"]).toContain(floor!)
  },
)

/** Each of Node's other modules that ovl uses costs a command milliseconds. */
const CHEAP_MODULES = ["node:fs", "node:os", "node:path", "bun:ffi"]

test("no command's file, and nothing that enters or supervises a workload, imports a package or a slow module of Node", () => {
  const commands = [...new Bun.Glob("cli/commands/**/*.ts").scanSync(SOURCE)].filter((file) => !file.includes(".test."))
  const heavy = [...commands, "agent/workload/enter.ts", "agent/workload/supervise.ts"].flatMap((entry) =>
    namesOf(loadedWith(join(SOURCE, entry)))
      .filter((name) => !/\.(ts|json)$/.test(name) && !CHEAP_MODULES.includes(name))
      .map((name) => `${entry}: ${name}`),
  )
  expect(heavy).toEqual([])
})

/** Runs the lines in a new process, up to their first request. Returns the commands' files and the packages it has loaded. */
function loadedBy(lines: readonly string[]): string[] {
  const script = `
    const { ovl } = await import(${JSON.stringify(join(SOURCE, "cli/testing.ts"))})
    for (const line of ${JSON.stringify(lines)}) {
      const { stderr } = await ovl(line.split(" "), { root: true })
      if (!stderr.includes("the daemon was asked")) throw new Error(line + ": " + stderr)
    }
    console.log(Object.keys(require.cache).join("\\n"))`
  const { stdout, stderr } = Bun.spawnSync([process.execPath, "-e", script])
  expect(stderr.toString()).toBe("")
  const names = stdout.toString().match(/(?<=\/src\/cli\/commands\/).*(?=\.ts$)|(?<=\/node_modules\/)[^/]+/gm)
  return [...new Set(names)].sort()
}

test("a command loads no other one and no package but cac, also after an option, by an alias and with checks", () => {
  const lines = [
    "--socket /run/x.sock ps",
    "run -d --network red --ip 10.0.0.2 --mac 02:00:00:00:00:01 -p 80:80 --restart always -m 64m -- sleep 1",
    "attach --network red --pid 1 --ifname eth1 --ip6 fd00::2",
    ...["rm -f web", "exec web true", "logs web", "status", "kv get a", "network ls", "node list"],
  ]
  const nodeCommands = ["node/add", "node/resource", "node/rotate-key", "node/update"]
  const workloadCommands = ["attach", "exec", "logs", "ps", "rm", "run"].map((name) => `workload/${name}`)
  const files = ["diagnostics/status", "kv/get", "network/resource", ...nodeCommands, ...workloadCommands]
  expect(loadedBy(lines)).toEqual([...files, "cac"].sort())
})

test("a command without options and arguments loads no package", () => {
  expect(loadedBy(["ps", "network ls"])).toEqual(["network/resource", "workload/ps"])
})

test("a configuration file loads its parser, the node's options and the commands that it names", () => {
  const directory = mkdtempSync(join(tmpdir(), "ovl-config-"))
  try {
    writeFileSync(join(directory, "c.yaml"), "# A lab\nname: a\nstop:\n  grace: 1s\n")
    expect(loadedBy([`ps --config ${directory}/c.yaml`])).toEqual([
      "cac",
      "host/join",
      "host/serve",
      "workload/ps",
      "workload/stop",
      "yaml",
    ])
  } finally {
    rmSync(directory, { recursive: true })
  }
})

/** Code that takes memory in every daemon if it is imported statically, although only some daemons ever run it. */
const NOT_IN_EVERY_DAEMON = [
  "api/openapi.ts",
  "cluster/local-cluster.ts",
  "daemon/server/server.ts",
  "lab/paths.ts",
  "lmdb",
  "node:child_process",
  "node:util",
  "raft/raft.ts",
  "yaml",
]

test("a client's daemon loads no code of servers, of labs or of rare requests", () => {
  const loaded = namesOf(loadedWith(join(SOURCE, "daemon/daemon.ts")))
  expect(loaded).toContain("api/app.ts")
  expect(NOT_IN_EVERY_DAEMON.filter((name) => loaded.includes(name))).toEqual([])
})
