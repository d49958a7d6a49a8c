/** Limits of labs. */

/** How long `lab up` waits for a daemon to answer, and for nodes to list what was created. */
export const READY_TIMEOUT_MS = 60_000
/** How long processes may take to exit. */
export const STOP_TIMEOUT_MS = 10_000
/** Interval of these checks. */
export const POLL_MS = 10
/** How long `lab down` waits for a daemon to list its workloads. */
export const LIST_TIMEOUT_MS = 3_000
/** How long one command of a workload's `exec` may run. */
export const EXEC_TIMEOUT_MS = 30_000
/** How long `lab up` watches a `command` for a failure. */
export const COMMAND_WATCH_MS = 500
/** How long Docker or Podman may take to answer, or to start a container; and to pull an image. */
export const ENGINE_TIMEOUT_MS = 60_000
export const PULL_TIMEOUT_MS = 1_800_000

// Limits of a lab file.

export const LAB_FILE_MAX_BYTES = 262_144
/** A node is a daemon of about 60 MB. */
export const LAB_NODES_MAX = 32
export const LAB_SITES_MAX = 32
export const LAB_NETWORKS_MAX = 64
export const LAB_WORKLOADS_MAX = 256
/** Of one source of `files`, which each `lab up` reads. */
export const SOURCE_MAX_FILES = 4_096
export const SOURCE_MAX_BYTES = 268_435_456

// Limits of faults.

/** Each may have a relay, a process that adds about 5 MB. */
export const IMPAIRED_LINKS_MAX = 256
/** Pairs between which all frames are dropped. Each is two rules, which every frame of their bridge is compared with. */
export const DROPPED_PAIRS_MAX = 1_024
/** Frames that are being delayed in one direction; further ones are lost. Only the relay also counts bytes. */
export const DELAY_QUEUE_MAX_FRAMES = 20_000
export const DELAY_QUEUE_MAX_BYTES = 33_554_432
/** Interval of the waits that block the process: for a relay, and for the lock of the faults. */
export const FAULTS_POLL_MS = 2

// Time limits of the checks of `ovl lab verify`.

/** How long a check waits for a reply that must arrive. */
export const REPLY_TIMEOUT_MS = 1_000
/** How long a check waits for a reply that must not arrive. */
export const SILENCE_MS = 150
/** After the last expected frame, how long a capture continues for frames that must not arrive. */
export const SETTLE_MS = 50
/** How long expectations are repeated while programs in the workloads may be starting. */
export const PROGRAM_START_MS = 5_000
/** The same with a routing daemon, after a link has failed, and after its start: OSPF waits 40 s by default. */
export const REROUTE_MS = 20_000
export const CONVERGENCE_MS = 60_000
/** In a lab with sites, how long the nodes may search for their paths. */
export const PATH_SEARCH_MS = 30_000
/** Paths count as found when they have stayed for this long, within which a node gives up a broken one that has traffic. */
export const PATH_STEADY_MS = 2_000
/** Duplicate address detection of IPv6 takes up to 2 s by default. */
export const DAD_MS = 3_000
/** Time for a routing daemon to start and to switch forwarding on, as zebra does. */
export const ROUTER_START_MS = 10_000
/** While an expectation waits for routes, the time between two traces of it. */
export const RETRACE_MS = 5_000
/** Traces that look for the causes of lost packets: of one check, at a time, and in all at a time. */
export const TRACES_PER_CHECK_MAX = 3
export const TRACES_AT_ONCE_MAX = 4
export const TRACES_WAITING_MAX = 16
export const TRACE_TIMEOUT_MS = 30_000
/** Parallel UDP requests: each needs a socket. */
export const PARALLEL_REQUESTS_MAX = 256
