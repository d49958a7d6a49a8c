/** Names of existing objects for completion, from the daemon or this host. Any error yields an empty list. */
import { TERMINAL_CONTROLS } from "../../base/terminal-controls.ts"
import type { Client } from "../../client/client.ts"
import type { ValueFormat } from "../option.ts"

// The result of a completion: candidate words, and what the shell itself completes.

export interface Candidate {
  /** The whole word, including what was typed. */
  word: string
  description: string
}

export interface Completion {
  candidates: Candidate[]
  /** What the shell completes itself: files, directories or programs. */
  shell: "nothing" | "files" | "folders" | "programs"
}

export const NO_COMPLETION: Completion = { candidates: [], shell: "nothing" }

export function fromShell(shell: Completion["shell"]): Completion {
  return { candidates: [], shell }
}

/** The candidates that begin with `typed`; without a match, ignoring case, because ovl's names ignore it. */
export function beginningWith(typed: string, candidates: readonly Candidate[]): Candidate[] {
  const exact = candidates.filter(({ word }) => word.startsWith(typed))
  if (exact.length > 0) return exact
  return candidates.filter(({ word }) => word.toLowerCase().startsWith(typed.toLowerCase()))
}

/**
 * Formats the output for the completion scripts: `shell` in the first line, then a line per candidate with a tab before
 * its description. Leaves out names that a shell would interpret.
 */
export function completionText({ candidates, shell }: Completion): string {
  const lines = candidates
    .filter(({ word }) => /^[\w.,:=@%+/-]+$/.test(word))
    .map(({ word, description }) => `${word}\t${description.replace(TERMINAL_CONTROLS, " ")}`)
  return `${[shell, ...lines].join("\n")}\n`
}

export const COMPLETION_NAMES_MAX = 500
/** Time to wait for the names: enough for a busy host, and for a client node that asks a distant server. */
const COMPLETION_WAIT_MS = 2_000

interface LabNames {
  name: string
  hosts: readonly string[]
  workloads?: string[]
  others?: readonly string[]
}

export interface LiveSources {
  client(): Promise<Client>
  /** The value of `--node` on the line. */
  node?: string | undefined
  sleep(ms: number): Promise<void>
  /** Lists the running labs. `others` has the names of the workloads and networks in a lab's file. */
  labs(): Promise<LabNames[]>
}

/** Lists names with descriptions; `typed` is the beginning of the word. */
type Lister = (sources: LiveSources, typed: string) => Promise<Candidate[]>

const LISTERS: Partial<Record<ValueFormat, Lister>> = {
  network: async ({ client }) =>
    (await (await client()).list("networks")).map(({ name, subnets }) => ({
      word: name,
      description: subnets.map(({ subnet }) => subnet).join(", "),
    })),
  workload: async ({ client, node }) => {
    const daemon = await client()
    const workloads = node === undefined ? await daemon.workloads() : (await daemon.clusterWorkloads(node)).workloads
    return workloads.map(({ name, status, paused, networks }) => ({
      word: name,
      description: `${paused ? "paused" : status}, on ${networks.join(", ")}`,
    }))
  },
  endpoint: async ({ client }) =>
    (await (await client()).list("endpoints")).map(({ name, network, node, ip }) => ({
      word: name,
      description: `${ip?.split("/")[0] ?? "no address"} on ${network}, ${node}`,
    })),
  service: async ({ client }) =>
    (await (await client()).list("services")).map(({ name, network, vip }) => ({
      word: name,
      description: `${vip} on ${network}`,
    })),
  node: async ({ client }) =>
    (await (await client()).list("nodes")).map(({ name, address, role, state }) => ({
      word: name,
      description: `${role} at ${address}, ${state}`,
    })),
  token: async ({ client }) =>
    (await (await client()).list("tokens")).map(({ id, role, expires }) => ({
      word: id,
      description: `${role}, until ${expires}`,
    })),
  // Keys are completed one level at a time, like file paths.
  key: async ({ client }, typed) =>
    (await (await client()).kv.keys(typed, { separator: "/", limit: COMPLETION_NAMES_MAX })).map((word) => ({
      word,
      description: "",
    })),
  lab: async ({ labs }) => (await labs()).map(({ name }) => ({ word: name, description: "running lab" })),
  host: ({ labs }) => namesInLabs(labs, "host of lab", ({ hosts }) => hosts),
  "lab workload": ({ labs }) => namesInLabs(labs, "workload of lab", ({ workloads = [] }) => workloads),
  "link end": ({ labs }) => namesInLabs(labs, "of lab", ({ hosts, others = [] }) => [...hosts, ...others]),
  code: async () => {
    const { CODE_SUBJECTS } = await import("../../base/codes/codes.ts")
    return CODE_SUBJECTS.flatMap(({ codes }) =>
      Object.entries(codes).map(([word, { means }]) => ({ word, description: means })),
    )
  },
}

/** Returns a lister of names for a resource that has no entry in `LISTERS`. */
async function resourceLister(format: ValueFormat): Promise<Lister | undefined> {
  const plural = (await import("../../model/resources.ts")).pluralOf(format)
  if (!plural) return undefined
  return async ({ client }) =>
    (await (await client()).list(plural)).map((view) => ({
      word: ("name" in view && view.name) || view.id,
      description: "",
    }))
}

/**
 * Returns at most COMPLETION_NAMES_MAX names that begin with `typed`, or none if the look-up takes longer than
 * COMPLETION_WAIT_MS. Never rejects.
 */
export async function liveNames(format: ValueFormat, typed: string, sources: LiveSources): Promise<Candidate[]> {
  const lister = LISTERS[format] ?? (await resourceLister(format))
  if (!lister) return []
  const late = sources.sleep(COMPLETION_WAIT_MS).then((): Candidate[] => [])
  const names = lister(sources, typed).catch((): Candidate[] => [])
  return beginningWith(typed, await Promise.race([names, late])).slice(0, COMPLETION_NAMES_MAX)
}

/** Lists the names that `pick` takes from each lab. A name that several labs have is listed once. */
async function namesInLabs(labs: LiveSources["labs"], what: string, pick: (lab: LabNames) => readonly string[]) {
  const all = (await labs()).flatMap((lab) => pick(lab).map((word) => [word, `${what} ${lab.name}`] as const))
  return [...new Map(all)].map(([word, description]) => ({ word, description }))
}
