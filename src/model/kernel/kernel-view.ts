/**
 * One network of this node in the kernel, each object with its desired and its observed state, as
 * `ovl network inspect --kernel` shows it. The schema is in `network.ts`, so that the command line need not load zod.
 */

/** `missing`: desired but not there; `foreign`: there but not desired; `differs`: there, but not as desired. */
export const KERNEL_STATES = ["ok", "missing", "foreign", "differs"] as const

/** As `ip` and `bridge` name them, in the order of the output. The last three are for services, rules and flows. */
export const KERNEL_OBJECTS = ["netns", "link", "addr", "fdb", "neigh", "route", "sysctl", "nft"] as const

export interface KernelRow {
  state: (typeof KERNEL_STATES)[number]
  object: (typeof KERNEL_OBJECTS)[number]
  /** The link, or the link of an address or entry; `lo` for the namespace. */
  device: string
  /** Name of the endpoint that the object belongs to; null for the network's own objects and foreign ones. */
  endpoint: string | null
  /** As `ip` and `bridge` print it; null where the object does not exist. */
  expected: string | null
  found: string | null
}

/** A value inside a workload that another program has changed. ovl does not repair it. */
export interface KeptValue {
  endpoint: string
  object: string
  /** What ovl would set. */
  expected: string
  found: string
}

export interface KernelView {
  netns: string
  /** Everything in `rows` is `ok`. */
  inSync: boolean
  rows: KernelRow[]
  /** Left out if there are none. */
  kept?: KeptValue[]
}
