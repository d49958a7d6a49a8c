/** Runs command lines in tests: collects the output, with a fake client, files and environment. */
import { basename, dirname } from "node:path"
import type { Client } from "../client/client.ts"
import type { KvClient } from "../client/kv.ts"
import type { LabView } from "../lab/list.ts"
import type { Plural } from "../model/resources.ts"
import type { Command } from "./command.ts"
import type { Runtime } from "./context.ts"
import type { Io } from "./io/io.ts"
import { runCommandLine } from "./command-line.ts"
import { OvlError } from "../base/errors.ts"

export interface Outcome {
  status: number
  stdout: string
  stderr: string
}

/** Runs `ovl` with these words, and returns its stdout with one character per byte. */
export async function ovlBytes(words: readonly string[], fake: FakeWorld = {}): Promise<string> {
  let written = ""
  await runCommandLine(
    words,
    fakeRuntime(fake, { stdout: (chunk) => (written += Buffer.from(chunk).toString("latin1")) }),
  )
  return written
}

const GENERIC = ["list", "get", "create", "remove"] as const

export interface FakeWorld {
  /**
   * Fake methods of the client. A generic method is named with its resource: `list networks`. A call of any other
   * method fails.
   */
  client?: Partial<Record<keyof Client | `${(typeof GENERIC)[number]} ${Plural}`, (...args: never[]) => unknown>>
  /** Methods of `client.kv`. */
  kv?: Partial<Record<keyof KvClient, (...args: never[]) => unknown>>
  /** A real client, in place of `client` and `kv`. */
  daemon?: Client
  /** Called for each program that is run; returns its exit status. */
  runProgram?: (words: readonly string[], stdin: string, env: Record<string, string>) => number
  env?: Record<string, string>
  terminal?: boolean
  columns?: number
  root?: boolean
  /** Running labs, or the error of listing them. */
  labs?: readonly LabView[] | Error
  stdin?: string | Uint8Array
  files?: Record<string, string | Uint8Array>
  /** Replaces the runtime's `sleep`. By default it returns at once. */
  sleep?: (ms: number) => Promise<void>
}

/** Runs `ovl` with these words. Never reads a configuration file of the machine. */
export async function ovl(words: readonly string[], fake: FakeWorld = {}): Promise<Outcome> {
  const outcome = { status: 0, stdout: "", stderr: "" }
  const decoder = new TextDecoder()
  const world = fakeRuntime(fake, {
    stdout: (chunk) => {
      outcome.stdout += typeof chunk === "string" ? chunk : decoder.decode(chunk)
    },
    stderr: (text) => {
      outcome.stderr += text
    },
  })
  outcome.status = await runCommandLine(words, world)
  return outcome
}

export function fakeRuntime(fake: FakeWorld, streams: Partial<Io>): Runtime {
  return {
    io: {
      env: { OVL_CONFIG: "/dev/null", ...fake.env },
      stdout: () => {},
      stderr: () => {},
      makePrivate: () => {},
      stdoutIsTerminal: fake.terminal ?? false,
      stderrIsTerminal: fake.terminal ?? false,
      stdinIsTerminal: fake.terminal ?? false,
      stdoutColumns: fake.columns ?? 80,
      readStdin: (maxBytes) => Buffer.from(fake.stdin ?? "").subarray(0, maxBytes),
      readFile: (path, maxBytes) => {
        const content = fake.files?.[path]
        if (content === undefined) throw Object.assign(new Error("no such file"), { code: "ENOENT" })
        return Buffer.from(content).subarray(0, maxBytes)
      },
      listDirectory: (path) =>
        Object.keys(fake.files ?? {}).flatMap((file) => (dirname(file) === path ? [basename(file)] : [])),
      runProgram: async (words, stdin, env) => fake.runProgram?.(words, Buffer.from(stdin).toString(), env) ?? 0,
      programName: () => "ovl",
      cwd: () => "/home/user",
      isRoot: fake.root ?? false,
      ...streams,
    },
    now: () => Date.parse("2026-03-01T12:00:00Z"),
    sleep: fake.sleep ?? (() => Promise.resolve()),
    labs: async () => {
      if (fake.labs instanceof Error) throw fake.labs
      return fake.labs ?? []
    },
    enterUserLabs: async (mayCreate) => {
      if (mayCreate) throw new OvlError("not_root", "user namespaces are switched off")
    },
    openClient: async () =>
      fake.daemon ?? (scripted({ ...fake.client, kv: scripted(fake.kv ?? {}) }) as unknown as Client),
  }
}

function scripted(methods: object): object {
  return new Proxy(methods, {
    get: (target, name) => {
      if (name === "then") return undefined
      if (name === "of" && !("of" in target)) return () => scripted(target)
      const isGeneric = "kv" in target && GENERIC.some((each) => each === name)
      if (!isGeneric) return methodOf(target, String(name))
      return (plural: string, ...args: unknown[]) => methodOf(target, `${String(name)} ${plural}`)(...args)
    },
  })
}

function methodOf(methods: object, name: string): (...args: unknown[]) => unknown {
  const method = methods[name as keyof typeof methods]
  if (!method) throw new Error(`the daemon was asked for ${name}, which the test did not expect`)
  return method
}

/** The arguments of each `ovl` call in a shell line. A simple parser, sufficient for the examples. */
export function callsOf(text: string): string[][] {
  const one = text.replace(/"?\$\([^)]*\)+"?/g, (inside) =>
    inside.includes("$(ovl network inspect red") ? inside : "X",
  )
  const inner = [...text.matchAll(/\$\((?:ssh \S+ )?(ovl [^)|]*)/g)].map((match) => match[1]!)
  const calls = [...one.split(/\n|&&|;|\|/), ...inner].map((part) => part.replace(/^.*?\bovl /, "ovl ").trim())
  return calls
    .filter((call) => call.startsWith("ovl "))
    .map((call) =>
      call
        .replace(/\s*\d?>.*/, "")
        .split(/\s+/)
        .slice(1),
    )
}

/**
 * Whether the command's examples read or write the machine's files, or wait. test/e2e/json-output.test.ts runs these
 * commands.
 */
export function needsRealHost({ path }: Command): boolean {
  return ["lab", "install", "uninstall", "doctor", "wait", "snapshot", "backup", "leave", "ui"].includes(path[0]!)
}
