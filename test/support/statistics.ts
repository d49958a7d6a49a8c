/** Medians and quantiles, which single disturbances hardly change, and time measurement. */

/** The value below which `share` (0 to 1) of all values lie. Throws for an empty list. */
export function quantile(values: readonly number[], share: number): number {
  if (values.length === 0) throw new Error("quantile: no values")
  const sorted = [...values].sort((a, b) => a - b)
  const place = (sorted.length - 1) * share
  const below = sorted[Math.floor(place)]!
  const above = sorted[Math.ceil(place)]!
  return below + (above - below) * (place - Math.floor(place))
}

export function median(values: readonly number[]): number {
  return quantile(values, 0.5)
}

/** The duration of each of `count` calls in sequence, in ms. */
export async function timeEach(count: number, work: (index: number) => unknown): Promise<number[]> {
  const durations: number[] = []
  for (let index = 0; index < count; index++) durations.push(await timed(() => work(index)))
  return durations
}

/** The duration of `work` in ms. */
export async function timed(work: () => unknown): Promise<number> {
  const start = performance.now()
  await work()
  return performance.now() - start
}
