/**
 * Compiles a program into a self-contained executable: the bundler options, and the plugin that embeds the LMDB addon.
 * Separate from `build.ts` so that a test can compile a small program the same way.
 */
import { existsSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs"
import { dirname, join, resolve } from "node:path"
import type { BunPlugin } from "bun"
import { HTTP_HEAD_MAX_BYTES, JIT_THRESHOLD_FACTOR } from "../src/base/limits.ts"
import { cLibraryOf, stripElf } from "./elf.ts"
import { hideVariables } from "./runtime-variables.ts"

export const ROOT = resolve(import.meta.dir, "..")

/**
 * The profile of a running daemon. The byte code that it names lies together in the executable, so fewer pages become
 * resident. The profile is committed, so that the build stays reproducible and needs no root.
 */
export const BYTECODE_ORDER = join(ROOT, "scripts/bytecode.order")

const MODULES = { target: "bun", format: "esm", splitting: true, throw: false } as const

/** The prebuilt addon in `lmdbPackage` for the C library of `runtime`, the bytes of the Bun that will load it. */
export function lmdbAddonPath(lmdbPackage: string, runtime: Uint8Array): string {
  const path = join(lmdbPackage, `node.napi.${cLibraryOf(runtime)}.node`)
  if (!existsSync(path)) throw new Error(`no LMDB addon for this platform: ${path} is missing`)
  return path
}

/**
 * Patches three modules that otherwise need a `node_modules`:
 * - lmdb looks for its addon on disk; here it gets it from ADDON_LOADER, which has it embedded.
 * - msgpackr has an optional addon; here it falls back to plain JavaScript.
 * - ordered-binary compiles a function from the source text of another, which the bundler's renaming of top-level
 *   names breaks (`position4 is not defined`, for a key beyond ASCII). Its CommonJS form keeps its names.
 *
 * It also gives age the runtime's scrypt, which has the same results as the one in JavaScript and takes less time.
 */
function embedPlugin(addon: Uint8Array): BunPlugin {
  const modules: Record<string, string> = {
    "lmdb-addon": ADDON_LOADER,
    "no-msgpackr-addon": `throw new Error("msgpackr-extract is not part of this executable")`,
    "native-scrypt": NATIVE_SCRYPT,
  }
  return {
    name: "embed",
    setup(build) {
      build.onResolve({ filter: /^node-gyp-build-optional-packages$/ }, () => ({
        path: "lmdb-addon",
        namespace: "ovl",
      }))
      // A name of its own, not the path: the executable has the same bytes wherever it is built.
      build.onResolve({ filter: /^lmdb-addon-file$/ }, () => ({ path: "lmdb.node", namespace: "addon" }))
      build.onLoad({ filter: /.*/, namespace: "addon" }, () => ({ loader: "file", contents: addon }))
      build.onResolve({ filter: /^msgpackr-extract$/ }, () => ({ path: "no-msgpackr-addon", namespace: "ovl" }))
      build.onResolve({ filter: /^@noble\/hashes\/scrypt\.js$/ }, () => ({ path: "native-scrypt", namespace: "ovl" }))
      build.onResolve({ filter: /^ordered-binary$/ }, () => ({
        path: join(ROOT, "node_modules/ordered-binary/dist/index.cjs"),
      }))
      build.onLoad({ filter: /.*/, namespace: "ovl" }, ({ path }) => ({ loader: "js", contents: modules[path] ?? "" }))
    },
  }
}

/** It needs 128 * N * r bytes and a little more (RFC 7914), and refuses to use more than `maxmem`. */
const NATIVE_SCRYPT = `
    import { scryptSync } from "node:crypto"
    export function scrypt(passphrase, salt, { N, r, p, dkLen }) {
      return new Uint8Array(scryptSync(passphrase, salt, dkLen, { N, r, p, maxmem: 256 * (N + p) * r }))
    }`

/**
 * The module that unpacks the addon and loads it. Bun's own loader reads its directory at the start of the process
 * only, and /tmp may be missing, full or mounted noexec; `src/cli/daemon/unpack-directory.ts` chooses another one.
 */
const ADDON_LOADER = `
    import { existsSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs"
    import { tmpdir } from "node:os"
    import file from "lmdb-addon-file" with { type: "file" }
    export default () => {
      const chosen = globalThis[Symbol.for("ovl.unpack-directory")]
      const directory = chosen ?? mkdtempSync(tmpdir() + "/ovl-")
      const [path, bytes] = [directory + "/lmdb.node", readFileSync(file)]
      try {
        if (!existsSync(path) || !bytes.equals(readFileSync(path))) {
          // By rename: a running daemon may have mapped the former file.
          const fresh = directory + "/lmdb-" + process.pid + ".node"
          writeFileSync(fresh, bytes, { mode: 0o600 })
          renameSync(fresh, path)
        }
        const addon = { exports: {} }
        process.dlopen(addon, path)
        return addon.exports
      } finally {
        if (!chosen) rmSync(directory, { recursive: true })
      }
    }`

/** The files that go into the executable of one platform. */
export interface Platform {
  /** Only for a cross-compilation. */
  target?: "bun-linux-x64" | "bun-linux-arm64"
  /** Path of Bun's executable. */
  runtime: string
  /** Directory of the npm package with LMDB's addons for that processor. */
  lmdbPackage: string
}

const THIS_PLATFORM: Platform = {
  runtime: process.execPath,
  lmdbPackage: join(ROOT, `node_modules/@lmdb/lmdb-linux-${process.arch}`),
}

export interface CompileOptions {
  entry: string
  outfile: string
  /** Default: that of the Bun that runs the build. */
  platform?: Platform
  /** Identifiers that become constants, for example `OVL_VERSION`. */
  constants?: Record<string, string>
}

/**
 * Compiles `entry` to the executable `outfile`; throws with the bundler's messages when it cannot.
 *
 * Byte code and splitting make the start fast: a command loads only the chunks that it needs, 60 kB of 5 MB for `ovl version`,
 * and their code is not parsed. Names are kept, for stack traces and for `ordered-binary`; the source map is inside.
 * A daemon run by root must not take settings from the directory it happens to be started in, so nothing is loaded
 * from there: no `.env`, no `bunfig.toml`. `runtime-variables.ts` does the same for Bun's variables.
 */
export async function compile(options: CompileOptions): Promise<void> {
  // The bundler writes a source map for each chunk beside the executable, in addition to those inside.
  const directory = mkdtempSync(join(dirname(options.outfile), ".compile-"))
  try {
    const platform = options.platform ?? THIS_PLATFORM
    const outfile = join(directory, "program")
    const runtime = join(directory, "runtime")
    const bytes = readFileSync(platform.runtime)
    const addon = stripElf(readFileSync(lmdbAddonPath(platform.lmdbPackage, bytes)))
    hideVariables(bytes)
    writeFileSync(runtime, bytes, { mode: 0o755 })
    await bundle({ constants: {}, ...options, outfile, platform: { ...platform, runtime } }, addon)
    renameSync(outfile, options.outfile)
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

/** Absolute paths of the files that the bundler reads for `entry`. */
export async function bundledFiles(entry: string): Promise<string[]> {
  const plugins = [embedPlugin(new Uint8Array())]
  return inputsOf(await Bun.build({ ...MODULES, entrypoints: [entry], plugins, metafile: true }))
}

/** For a build with `metafile`. Throws with the bundler's messages if it has failed. */
export function inputsOf(result: Bun.BuildOutput): string[] {
  requireSuccess(result)
  return Object.keys(result.metafile!.inputs).map((path) => resolve(path))
}

function requireSuccess({ success, logs }: Bun.BuildOutput): void {
  if (!success) throw new Error(logs.map(String).join("\n"))
}

async function bundle(
  { entry, outfile, platform, constants }: Required<CompileOptions>,
  addon: Uint8Array,
): Promise<void> {
  const withAddon = { ...constants, OVL_ADDON_HASH: `${Bun.hash(addon)}` }
  const define = Object.entries(withAddon).map(([name, value]) => [name, JSON.stringify(value)])
  const result = await Bun.build({
    entrypoints: [entry],
    ...MODULES,
    bytecode: true,
    minify: { whitespace: true, syntax: true, identifiers: false },
    sourcemap: "inline",
    define: Object.fromEntries(define),
    plugins: [embedPlugin(addon)],
    compile: {
      outfile,
      ...(platform.target && { target: platform.target }),
      executablePath: platform.runtime,
      execArgv: [`--max-http-header-size=${HTTP_HEAD_MAX_BYTES}`],
      bytecodeOrder: BYTECODE_ORDER,
      jitPolicy: JIT_THRESHOLD_FACTOR,
      // This removes only Bun's command line, with its package manager, test runner and type checker: 70 MB.
      trim: true,
      autoloadDotenv: false,
      autoloadBunfig: false,
      autoloadTsconfig: false,
      autoloadPackageJson: false,
    },
  })
  requireSuccess(result)
  // An unusable `BYTECODE_ORDER` is only a warning, and the executable then needs more memory.
  for (const { level, message } of result.logs) console.warn(`build: ${level}: ${message}`)
}
