/** The page of a lab: its faults and expectations, and the commands of `ovl lab` that the page may run. */
import * as z from "zod"
import { type Route, route } from "../api/route.ts"
import { OvlError } from "../base/errors.ts"
import {
  effectText,
  endingCommand,
  type FaultView,
  faultViewText,
  isNetworkEnd,
  unpluggedHost,
} from "../lab/faults/fault.ts"
import { faultsOfOwnLab } from "../lab/faults/own-lab.ts"
import { ownLab, ownTopology, runLabCommand } from "../lab/host/own-lab.ts"
import type { LabListener } from "./lab-listener.ts"

const VERBS = ["link set", "link down", "link up", "partition", "heal", "verify"]
const OPTIONS = ["--delay", "--jitter", "--loss", "--rate", "--one-way", "--network", "--carrier", "--duration"]

export interface ShownFault extends FaultView {
  /** `r1 and r2: loss 1%`. */
  text: string
  /** `loss 1%`. */
  effect: string
  /** It has one end only: a node's cable, or a workload's interface. */
  isOfCable: boolean
  /** The words after `ovl lab` that end it; null if only the lab's file can. */
  ending: string[] | null
}

export interface LabFacts {
  name: string
  faults: ShownFault[]
  /** The `expect` lines of its file, with the ends of those that can be traced. */
  expectations: { text: string; trace: { from: string; to: string; port: string } | null }[]
}

export function labRoutes(listener: LabListener): Route[] {
  return [
    route({
      method: "GET",
      path: "/ui/lab",
      summary: "Whose page this is; in a lab, how commands reach a host and which faults are set",
      requirement: "read",
      answer: { status: 200 },
      async handle({ caller, tenant }) {
        const isAdministrator = caller.tenants === null
        const lab = isAdministrator ? labFacts() : null
        const faults = lab?.faults.map(({ text }) => text) ?? []
        return { tenant, isAdministrator, mayWrite: caller.mayWrite, labExec: listener.exec, faults, lab }
      },
    }),
    route({
      method: "POST",
      path: "/ui/lab/commands",
      summary: "Set or end a fault of this node's lab, or verify the lab",
      requirement: "full",
      body: z.strictObject({ words: z.array(z.string().max(4_096)).max(256) }),
      answer: { status: 200 },
      change: "lab command",
      object: ({ body }) => body.words.join(" "),
      async handle({ body: { words } }) {
        const isVerb = (verb: string) => verb.split(" ").every((word, index) => words[index] === word)
        const other = words.find((word) => word.startsWith("-") && !OPTIONS.includes(word))
        if (VERBS.some(isVerb) && other === undefined) return runLabCommand(words)
        throw new OvlError("request_invalid", `lab ${words.join(" ")}: not a command that the page runs`, {
          kind: "invalid",
          hint: "run it on the machine of the lab",
        })
      },
    }),
  ]
}

/** Null outside of a lab. */
function labFacts(): LabFacts | null {
  const own = ownLab()
  if (own === null) return null
  const topology = ownTopology(own)
  const workloads = new Set(topology?.workloads.map(({ name }) => name))
  const faults = faultsOfOwnLab().map((fault) => {
    const words = endingCommand(own.paths.lab, fault).replace(` --name ${own.paths.lab}`, "").split(" ").slice(2)
    const ending = fault.kind === "partition" && fault.source === "file" ? null : words
    const isOfCable = unpluggedHost(fault) !== null || fault.groups.flat().some(isNetworkEnd)
    return { ...fault, text: faultViewText(fault), effect: effectText(fault), isOfCable, ending }
  })
  const expectations = (topology?.expect ?? []).map((each) => {
    if (each.kind !== "reach" || !workloads.has(each.from)) return { text: each.text, trace: null }
    const port = each.port ? `${each.port.number}/${each.port.protocol}` : ""
    return { text: each.text, trace: { from: each.from, to: each.to, port } }
  })
  return { name: own.paths.lab, faults, expectations }
}
