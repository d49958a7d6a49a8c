/**
 * Random numbers from a seed: the same seed gives the same sequence, so that a failed run can be repeated. Parts of a program
 * draw from generators of their own (`fork`), so that one more draw in one part does not change the others.
 */

/** The generator is sfc32 (Doty-Humphrey, PractRand). */
export class SeededRandom {
  private a: number
  private b: number
  private c: number
  private d = 1

  constructor(seed: number) {
    this.a = (seed ^ 0x9e3779b9) | 0
    this.b = Math.imul(seed, 0x85ebca6b) | 0
    this.c = (seed >>> 7) ^ 0xc2b2ae35
    for (let i = 0; i < 15; i++) this.draw()
  }

  private draw(): number {
    const sum = (((this.a + this.b) | 0) + this.d) | 0
    this.d = (this.d + 1) | 0
    this.a = this.b ^ (this.b >>> 9)
    this.b = (this.c + (this.c << 3)) | 0
    this.c = (this.c << 21) | (this.c >>> 11)
    this.c = (this.c + sum) | 0
    return sum >>> 0
  }

  /**
   * An independent generator. With a `purpose` it depends only on that text and on the draws so far, and takes none from
   * this one.
   */
  fork(purpose?: string): SeededRandom {
    if (purpose === undefined) return new SeededRandom(this.draw())
    let hash = this.a ^ this.b ^ this.c ^ 0x811c9dc5
    for (const character of purpose) hash = Math.imul(hash ^ character.codePointAt(0)!, 0x01000193)
    return new SeededRandom(hash)
  }

  /** From 0 up to but not including 1. */
  next(): number {
    return this.draw() / 4_294_967_296
  }

  /** An integer from 0 up to but not including `bound`. */
  below(bound: number): number {
    return Math.floor(this.next() * bound)
  }

  /** An integer from `low` to `high`, both included. */
  whole(low: number, high: number): number {
    return low + this.below(high - low + 1)
  }

  /** A number from `low` up to but not including `high`. */
  between(low: number, high: number): number {
    return low + this.next() * (high - low)
  }

  bytes(length: number): Uint8Array {
    return Uint8Array.from({ length }, () => this.below(256))
  }

  /** True with this probability. */
  happens(probability: number): boolean {
    return probability > 0 && this.next() < probability
  }

  /** The time between independent events that are `mean` apart on average. */
  exponential(mean: number): number {
    return -Math.log(1 - this.next()) * mean
  }

  pick<T>(choices: readonly T[]): T {
    if (choices.length === 0) throw new Error("pick: no choices")
    return choices[this.below(choices.length)]!
  }

  /** As `pick`, each choice in proportion to its weight. */
  weighted<T extends string>(weights: Readonly<Partial<Record<T, number>>>): T {
    const entries = Object.entries(weights) as [T, number][]
    let left = this.next() * entries.reduce((sum, [, weight]) => sum + weight, 0)
    for (const [choice, weight] of entries) {
      left -= weight
      if (left < 0) return choice
    }
    return entries.at(-1)![0]
  }

  /** `count` of the items at most, in random order. */
  sample<T>(items: readonly T[], count: number): T[] {
    const rest = [...items]
    return Array.from({ length: Math.min(count, rest.length) }, () => rest.splice(this.below(rest.length), 1)[0]!)
  }

  shuffled<T>(items: readonly T[]): T[] {
    return this.sample(items, items.length)
  }
}
