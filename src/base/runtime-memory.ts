/**
 * Variables that limit the memory which Bun maps at its start. By default it maps 4 GiB for the shapes of objects, 1 GiB
 * for compiled code and 1 GiB for its allocator. With `vm.overcommit_memory=2` the kernel charges all of it, used or not
 * (Documentation/mm/overcommit-accounting.rst). Bun has no compile option for these sizes.
 */

/**
 * `shapesMib` must be a power of two and at least 64, and a process ends when that space is full. A process whose space
 * for code is full interprets further functions. The allocator maps more when it needs more.
 */
function memoryVariables(sizes: { shapesMib: number; codeMib: number }): Readonly<Record<string, string>> {
  return {
    BUN_JSC_structureHeapSizeInKB: String(sizes.shapesMib * 2 ** 10),
    BUN_JSC_jitMemoryReservationSize: String(sizes.codeMib * 2 ** 20),
    MIMALLOC_ARENA_EAGER_COMMIT: "0",
  }
}

/**
 * A daemon parses its callers' JSON, where each new key may take a shape. The largest request has two million keys,
 * whose shapes take 220 MiB until they are collected.
 */
export const DAEMON_MEMORY = memoryVariables({ shapesMib: 1_024, codeMib: 64 })

/**
 * Bun's allocator, mimalloc, sweeps the heap for free pages whenever the event loop waits, by default up to ten times a
 * second. Each wake-up of an idle daemon would cost a sweep. The interval is in milliseconds.
 */
export const DAEMON_SWEEPS = { MIMALLOC_PURGE_HOLES_MIN_INTERVAL: "5000" } as const

/** The sizes for supervisors, for the process that becomes a workload's command, and for a lab's background processes. */
export const HELPER_MEMORY: Readonly<Record<string, string>> = {
  ...memoryVariables({ shapesMib: 64, codeMib: 16 }),
  // A helper does not inherit the daemon's interval, because it may wait for good right after its start.
  MIMALLOC_PURGE_HOLES_MIN_INTERVAL: "100",
}
