/** Measures several sides in turn, so that disturbances affect all of them. */

/** Returns one figure. `round` counts from 0, the warm-up included. */
export type Side = (round: number) => number | Promise<number>

export interface Rounds {
  rounds: number
  /** Rounds before these, whose figures are dropped. */
  warmUp?: number
}

/** For each round, the figures in the order of `sides`. Every second round measures them in reverse. */
export async function inTurn<const Sides extends readonly Side[]>(
  { rounds, warmUp = 0 }: Rounds,
  ...sides: Sides
): Promise<{ [Place in keyof Sides]: number }[]> {
  const measured: number[][] = []
  for (let round = 0; round < warmUp + rounds; round++) {
    const places = [...sides.keys()]
    const figures: number[] = []
    for (const place of round % 2 === 0 ? places : places.reverse()) figures[place] = await sides[place]!(round)
    measured.push(figures)
  }
  return measured.slice(warmUp) as { [Place in keyof Sides]: number }[]
}
