/**
 * Checks the structure of the sources: layers between the folders of `src`, import cycles between files, the one place
 * where each foreign interface is used, and what pure layers must not touch. docs/ARCHITECTURE.md explains the rules.
 */
import { readFileSync } from "node:fs"
import { posix } from "node:path"
import { codeOnly, importsOf, lineOf } from "./source-text.ts"

/** A layer imports only from those before it; folders of one layer do not import each other. */
export const LAYERS: string[][] = [
  ["base"],
  ["model", "raft", "linux"],
  ["netlink", "transport", "client", "packets"],
  ["store", "overlay", "kernel", "dns"],
  ["cluster"],
  ["agent", "backup", "lab"],
  ["api"],
  ["plugins", "ui"],
  ["daemon"],
  ["doctor"],
  ["cli"],
]

/** The folders and files of `agent`: each imports only those before it. */
export const AGENT_ORDER = [
  ...[
    "events",
    "components.ts",
    "observations",
    "host",
    "requests",
    "checks",
    "traffic",
    "underlay",
    "servers",
    "cluster-state",
  ],
  ...[
    "dataplane",
    "tunnel",
    "dns",
    "reservations",
    "registry",
    "flows",
    "forwarding",
    "services",
    "endpoints",
    "workload",
  ],
  ...["namespaces", "routing", "guests", "wireguard", "reachability", "trace", "capture", "node-api.ts", "status"],
]

/** These take time and randomness as arguments, so that tests and simulations control both. */
const PURE = ["base", "model", "raft", "packets", "overlay", "dns"]

/**
 * The packages that are compiled into the executable. package.json lists them as `devDependencies`, because an installed
 * ovl needs none of them.
 */
const COMPILED_IN = [
  "@dagrejs/dagre",
  "@peculiar/x509",
  "age-encryption",
  "cac",
  "hono",
  "jsonc-parser",
  "lmdb",
  "netlink",
  "re2js",
  "reflect-metadata",
  "uqr",
  "yaml",
  "zod",
]

/** Packages that only one folder or file may import. The first entry that matches applies. */
const PACKAGES: { matches: RegExp; only: string[]; reason: string }[] = [
  { matches: /^bun:ffi$/, only: ["linux/ffi.ts"], reason: "foreign functions are called in one place" },
  {
    matches: /^lmdb(\/|$)/,
    only: ["store/tables/lmdb-file.ts"],
    reason: "commands that do not touch the store must not load the addon",
  },
  { matches: /^netlink$/, only: [], reason: "its root aborts the process; import netlink/dist/*" },
  { matches: /^netlink\/dist\//, only: ["netlink/"], reason: "only our own netlink library uses its codec" },
  { matches: /^netlink\//, only: [], reason: "only netlink/dist/* works here" },
  { matches: /^(hono(\/|$)|@hono\/)/, only: ["api/", "ui/"], reason: "the HTTP framework stays behind the API" },
  {
    matches: /^(@peculiar\/x509|reflect-metadata)$/,
    only: ["transport/tls/certificates.ts"],
    reason: "only signing a certificate loads it",
  },
  { matches: /^age-encryption$/, only: ["backup/"], reason: "backups are sealed and opened in one place" },
  { matches: /^cac$/, only: ["cli/parse/split-line.ts"], reason: "it changes values unless the adapter prepares them" },
  {
    matches: /^uqr$/,
    only: ["cli/render/wireguard.ts", "ui/page/wireguard-client.tsx"],
    reason: "only a new WireGuard client needs it",
  },
  { matches: /^@dagrejs\//, only: ["ui/page/topology/layout.ts"], reason: "the page's graph is laid out in one place" },
  { matches: /^re2js$/, only: ["api/consul/filter/pattern.ts"], reason: "only a filter with a pattern loads it" },
]

/** What `agent` must not import: it reaches the kernel through `Kernel`, so that it also runs on the fake. */
const BEHIND_KERNEL: { from: RegExp; target: RegExp }[] = [
  { from: /^agent\//, target: /^(netlink\/|kernel\/(?!kernel\.ts$))/ },
  {
    from: /^agent\/(dataplane|namespaces|routing|guests|wireguard|trace|tunnel)\//,
    target: /^linux\/(?!(errno|process\/process)\.ts$)/,
  },
]

/** Files outside `src` that are compiled in as text, and the folder that may import each. */
const TEXTS: { target: string; folder: string }[] = [{ target: "../labs/red-green.yaml", folder: "lab" }]

/** What unit tests may import from outside `src`: the reasons for skipping, the seed, and the waits. */
const TEST_SUPPORT = ["../test/support/needs.ts", "../test/support/seed.ts", "../test/support/wait.ts"]

/** Identifiers that read the clock, use randomness or touch the machine. */
const IMPURE: { matches: RegExp; what: string }[] = [
  { matches: /(?<![\w.$])Date(?=\s*[.(])|(?<![\w.$])new\s+Date\b/g, what: "Date" },
  { matches: /(?<![\w.$])Math\.random\b/g, what: "Math.random" },
  { matches: /(?<![\w.$])(?:set(?:Timeout|Interval|Immediate)|queueMicrotask)(?=\s*\()/g, what: "a timer" },
  { matches: /(?<![\w.$])await\b/g, what: "await" },
  // `Bun.semver` only compares texts.
  { matches: /(?<![\w.$])(?:performance|crypto|process|Bun(?!\.semver\b))(?=\.)/g, what: "a global with side effects" },
]

const EXIT = /(?<![\w.$])process\.(?:exit|reallyExit)\b/g

export interface Violation {
  /** Below `src/`. */
  file: string
  line: number
  reason: string
}

/** `src/model/nodes/node.ts:12: <reason>`, as compilers write it. */
export function describe(violation: Violation): string {
  return `src/${violation.file}:${violation.line}: ${violation.reason}`
}

/**
 * Checks files given as path below `src/` and text; `packages` are those that the executable may contain. Unit tests
 * beside the source obey the layers and may use any package and global.
 */
export function checkLayering(files: Map<string, string>, packages: string[]): Violation[] {
  return [...files].flatMap(([file, text]) => checkFile(file, text, packages))
}

function checkFile(file: string, text: string, packages: string[]): Violation[] {
  const isTest = /\.test\.tsx?$/.test(file)
  const code = codeOnly(text)
  const found: Violation[] = []
  for (const { specifier, line } of importsOf(text, code)) {
    const reason = specifier.startsWith(".")
      ? whyNotFile(file, specifier, isTest)
      : isTest
        ? null
        : whyNotPackage(file, specifier, packages)
    if (reason !== null) found.push({ file, line, reason })
  }
  if (isTest) return found
  const words = [
    ...(PURE.includes(folderOf(file)) ? IMPURE.map((word) => ({ ...word, why: `${folderOf(file)} is pure` })) : []),
    ...(file === "main.ts" ? [] : [{ matches: EXIT, what: "process.exit", why: "only src/main.ts ends the process" }]),
  ]
  for (const { matches, what, why } of words) {
    for (const match of code.matchAll(matches)) {
      found.push({ file, line: lineOf(text, match.index), reason: `${match[0]} (${what}) is forbidden: ${why}` })
    }
  }
  return found.sort((a, b) => a.line - b.line)
}

function folderOf(file: string): string {
  return file.includes("/") ? file.slice(0, file.indexOf("/")) : ""
}

function layerOf(folder: string): number {
  return LAYERS.findIndex((layer) => layer.includes(folder))
}

/** Why `file` must not import the file that the relative `specifier` names, or null when it may. */
function whyNotFile(file: string, specifier: string, isTest: boolean): string | null {
  const target = posix.normalize(posix.join(posix.dirname(file), specifier))
  if (TEXTS.some((text) => text.target === target && text.folder === folderOf(file))) return null
  if (isTest && TEST_SUPPORT.includes(target)) return null
  if (target.startsWith("..")) return `imports ${specifier}: outside src`
  if (file === "main.ts") return null
  if (!isTest && BEHIND_KERNEL.some((rule) => rule.from.test(file) && rule.target.test(target)))
    return `imports ${target}: agent reaches the kernel only through kernel/kernel.ts`
  const from = folderOf(file)
  const to = folderOf(target)
  if (from === "") return `only main.ts may be directly in src: move ${file} into a folder`
  if (from === to) return from === "agent" ? whyNotInAgent(file, target) : null
  if (to === "") return `${from} imports ${target}: nothing may import it`
  for (const folder of [from, to]) {
    if (layerOf(folder) === -1) return `src/${folder} belongs to no layer: add it to LAYERS in scripts/layering.ts`
  }
  if (layerOf(to) === layerOf(from)) return `${from} imports ${to}: folders of one layer must not import each other`
  if (layerOf(to) > layerOf(from)) return `${from} imports ${to}: a higher layer`
  return null
}

/** Why `file` must not import `target`, both in `agent`, or null when it may. */
function whyNotInAgent(file: string, target: string): string | null {
  const partOf = (path: string) => path.split("/")[1]!.replace(/\.test\.ts$/, ".ts")
  const from = partOf(file)
  const to = partOf(target)
  const unknown = [from, to].find((part) => !AGENT_ORDER.includes(part))
  if (unknown) return `src/agent/${unknown} has no place in the order: add it to AGENT_ORDER in scripts/layering.ts`
  if (AGENT_ORDER.indexOf(to) <= AGENT_ORDER.indexOf(from)) return null
  return `agent/${from} imports agent/${to}: later in the order of agent`
}

/** Why `file` must not import the package or built-in module `specifier`, or null when it may. */
function whyNotPackage(file: string, specifier: string, packages: string[]): string | null {
  const isBuiltIn = /^(node|bun):/.test(specifier) || specifier === "bun"
  if (isBuiltIn && PURE.includes(folderOf(file))) return `imports ${specifier}: ${folderOf(file)} is pure`
  const rule = PACKAGES.find(({ matches }) => matches.test(specifier))
  if (rule && !rule.only.some((allowed) => (allowed.endsWith("/") ? file.startsWith(allowed) : file === allowed))) {
    const where = rule.only.length > 0 ? `only in src/${rule.only.join(", src/")}` : "nowhere"
    return `imports ${specifier}, which is allowed ${where}: ${rule.reason}`
  }
  const name = specifier
    .split("/")
    .slice(0, specifier.startsWith("@") ? 2 : 1)
    .join("/")
  if (!isBuiltIn && !packages.includes(name)) return `imports ${specifier}: not in COMPILED_IN of scripts/layering.ts`
  return null
}

/** Groups of files that import each other in a circle, type imports included. Paths are relative to the project. */
export function importCycles(files: Map<string, string>): string[][] {
  const imports = new Map<string, string[]>()
  for (const [file, text] of files) {
    const targets = importsOf(text, codeOnly(text))
      .filter(({ specifier }) => specifier.startsWith("."))
      .map(({ specifier }) => posix.normalize(posix.join(posix.dirname(file), specifier)))
    imports.set(
      file,
      targets.filter((target) => files.has(target)),
    )
  }
  return stronglyConnected(imports).filter((group) => group.length > 1 || imports.get(group[0]!)!.includes(group[0]!))
}

/** Tarjan's algorithm. */
function stronglyConnected(edges: Map<string, string[]>): string[][] {
  const index = new Map<string, number>()
  const lowest = new Map<string, number>()
  const stack: string[] = []
  const groups: string[][] = []
  const visit = (node: string): void => {
    index.set(node, index.size)
    lowest.set(node, index.get(node)!)
    stack.push(node)
    for (const next of edges.get(node)!) {
      if (!index.has(next)) visit(next)
      if (stack.includes(next)) lowest.set(node, Math.min(lowest.get(node)!, lowest.get(next)!))
    }
    if (lowest.get(node) === index.get(node)) groups.push(stack.splice(stack.indexOf(node)).sort())
  }
  for (const node of edges.keys()) if (!index.has(node)) visit(node)
  return groups
}

function readSources(root: string, folder: string): Map<string, string> {
  const paths = [...new Bun.Glob("**/*.{ts,tsx}").scanSync({ cwd: posix.join(root, folder) })].sort()
  return new Map(paths.map((path) => [path, readFileSync(posix.join(root, folder, path), "utf8")]))
}

/** Reads the sources of the project at `root` and checks them. Returns one line for each violation. */
export function checkTree(root: string): string[] {
  const sources = readSources(root, "src")
  const all = ["src", "scripts", "test", "bench"].flatMap((folder) =>
    [...readSources(root, folder)].map(([path, text]): [string, string] => [`${folder}/${path}`, text]),
  )
  return [
    ...checkLayering(sources, COMPILED_IN).map(describe),
    ...importCycles(new Map(all)).map((group) => `import cycle: ${group.join(", ")}`),
  ]
}
