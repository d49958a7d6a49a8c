/** Runs all tasks, at most `limit` at a time; each starts when an earlier one has ended. */
export async function inParallel(tasks: readonly (() => Promise<unknown>)[], limit: number): Promise<void> {
  const queue = tasks.values()
  const worker = async (): Promise<void> => {
    for (const task of queue) await task()
  }
  await Promise.all(Array.from({ length: limit }, worker))
}
