/** The definition of a kind of step. */
import type { CommandResult } from "../support/host.ts"
import type { SeededRandom } from "../support/seeded-random.ts"
import type { Host, Model } from "./model.ts"
import type { Site } from "./site.ts"
import type { Step } from "./step.ts"

export const EXIT = {
  done: 0,
  failed: 1,
  invalid: 2,
  notFound: 3,
  conflict: 4,
  forbidden: 5,
  unavailable: 6,
  degraded: 7,
} as const

/** A step, and the model before it. */
export interface Situation {
  model: Model
  host: Host
  step: Step
  operands: string[]
}

export interface Chore {
  /** The first words of its steps. */
  command: string
  /** How often the planner tries it, relative to the others. */
  weight: number
  /** Raises the weight, to reach situations that chance alone seldom does. */
  isFavoured?(model: Model): boolean
  /** The commands of the chores that lead to its rare situation. They are due whenever this chore is. */
  follows?: string[]
  /** The further words of a random step. The planner draws again if the step is not possible. */
  draw?(random: SeededRandom, model: Model, host: Host): Words
  /** Options that the shrinker may leave out. */
  optional?: string[]
  /** Whether the documentation says what the step does in this situation. */
  possible(situation: Situation): boolean
  /** The exit status that it must have; 0 by default. With any other it must have no effect. */
  status?(situation: Situation): number
  /** The `name` of each item that it must print as JSON. */
  lists?(situation: Situation): string[]
  /** Changes the model, which is a copy. */
  apply?(situation: Situation): void
  /** The effect may come after the step has returned. */
  isAsynchronous?: boolean
  /** By default the words are run on the host. Returning nothing counts as exit status 0. */
  perform?(site: Site, situation: Situation): Promise<CommandResult | undefined> | Promise<void>
}

/** Entries that are not strings are left out, so that `condition && "--flag"` is an optional word. */
export type Words = (string | false | undefined)[]

/** The name of a random item; undefined if there is none. */
export function anyName(random: SeededRandom, items: readonly { name: string }[]): string | undefined {
  return random.sample(items, 1)[0]?.name
}
