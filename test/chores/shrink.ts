/** Shortens a list of steps that ends in a failure, by replaying parts of it. */
import { choreOf, simulate } from "./chore-table.ts"
import type { Step } from "./step.ts"

export interface Shrinking {
  /** The steps up to the same failure, or null if it does not occur. */
  replay(steps: Step[]): Promise<Step[] | null>
  isOutOfTime(): boolean
}

export interface Shrunk {
  steps: Step[]
  /** No single step or option can be left out. False if the time ran out before that was shown. */
  isMinimal: boolean
}

/** Leaves out steps and options; steps that are then impossible go too. The last step always stays. */
export async function shrink(failing: Step[], { replay, isOutOfTime }: Shrinking): Promise<Shrunk> {
  let steps = failing
  const tried = new Set([textOf(steps)])
  for (;;) {
    const last = steps.at(-1)!
    const candidates = variantsOf(steps)
      .map((variant) => simulate(variant).possible)
      .filter((each) => each.length > 0 && choreOf(each.at(-1)!) === choreOf(last) && each.at(-1)!.host === last.host)
    let shorter: Step[] | null = null
    // The shortest are the cheapest to replay, and gain the most.
    for (const candidate of candidates.sort((a, b) => a.length - b.length)) {
      if (tried.has(textOf(candidate))) continue
      if (isOutOfTime()) return { steps, isMinimal: false }
      tried.add(textOf(candidate))
      shorter = await replay(candidate)
      if (shorter !== null) break
    }
    if (shorter === null) return { steps, isMinimal: true }
    steps = shorter
  }
}

const textOf = (steps: readonly Step[]) => steps.map((step) => step.line).join("\n")

function variantsOf(steps: readonly Step[]): Step[][] {
  const earlier = steps.slice(0, -1)
  const keeping = (keep: (step: Step, at: number) => boolean) => [...earlier.filter(keep), steps.at(-1)!]
  const variants: Step[][] = []

  // Most failures concern one workload or one host.
  const names = new Set(earlier.flatMap(namesIn))
  const isSetUp = (step: Step) => /^ovl (serve|join|network create)$|^install/.test(choreOf(step).command)
  for (const name of names) {
    variants.push(keeping((step) => namesIn(step).includes(name) || isSetUp(step)))
    variants.push(keeping((step) => !namesIn(step).includes(name)))
  }
  for (const chore of new Set(earlier.map(choreOf))) variants.push(keeping((step) => choreOf(step) !== chore))

  for (let size = 2 ** Math.floor(Math.log2(earlier.length)); size >= 1; size /= 2)
    for (let from = 0; from < earlier.length; from += size)
      variants.push(keeping((_, at) => at < from || at >= from + size))

  const withoutOption = (step: Step) => (choreOf(step).optional ?? []).map((option) => step.without(option))
  return [...variants, ...steps.flatMap((step, at) => withoutOption(step).map((plainer) => steps.with(at, plainer)))]
}

/** The hosts, workloads and networks that a step names. */
function namesIn(step: Step): string[] {
  return [step.host, ...step.operands(choreOf(step).command), ...step.values("name"), ...step.values("network")]
}
