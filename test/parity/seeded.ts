/** The steps of a seed on the engine that the walk will start. */
import { engineVersion } from "../support/docker-host.ts"
import { Draw } from "./draw.ts"
import type { StepSource } from "./walk.ts"

export function seededSteps(seed: number, count: number): StepSource {
  const draw = new Draw(seed, Number.parseInt(engineVersion(), 10))
  let left = count
  return (inventory) => (left-- > 0 ? draw.next(inventory) : [])
}
