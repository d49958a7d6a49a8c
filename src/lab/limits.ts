/** Limits of labs. */

/** How long `lab up` waits for a daemon to answer, and for nodes to list what was created. */
export const READY_TIMEOUT_MS = 60_000
/** How long processes may take to exit. */
export const STOP_TIMEOUT_MS = 10_000
/** The poll interval of the waits for daemons and processes. */
export const POLL_MS = 10
/** How long `lab down` and `lab ls` wait for a daemon to list its workloads. */
export const LIST_TIMEOUT_MS = 3_000
/** How long one command of a workload's `exec` may run. */
export const EXEC_TIMEOUT_MS = 30_000
/** The default and the limit of a workload's `ready-timeout`. */
export const WORKLOAD_READY_DEFAULT_MS = 60_000
export const WORKLOAD_READY_MAX_MS = 3_600_000
/** How long `lab up` watches a `command` for a failure. */
export const COMMAND_WATCH_MS = 500
/** How long Docker or Podman may take to answer, or to start a container; and to pull an image. */
export const ENGINE_TIMEOUT_MS = 60_000
export const PULL_TIMEOUT_MS = 1_800_000

// Limits of a lab file.

export const LAB_FILE_MAX_BYTES = 262_144
/** The most nodes of a lab. Each node is a daemon that uses about 60 MB. */
export const LAB_NODES_MAX = 32
export const LAB_SITES_MAX = 32
export const LAB_NETWORKS_MAX = 64
export const LAB_WORKLOADS_MAX = 256
/** The most files and bytes in one source of `files`. Each `lab up` reads every source. */
export const SOURCE_MAX_FILES = 4_096
export const SOURCE_MAX_BYTES = 268_435_456

// Limits of faults.

/** The most links with delay, loss or a rate limit. Each may need a delay process, which adds about 5 MB. */
export const IMPAIRED_LINKS_MAX = 256
/**
 * The most pairs between which all frames are dropped. Each pair adds two rules that every frame of its bridge passes.
 */
export const DROPPED_PAIRS_MAX = 1_024
/**
 * The most frames that are delayed in one direction; further frames are lost. Only the delay process limits bytes too.
 */
export const DELAY_QUEUE_MAX_FRAMES = 20_000
export const DELAY_QUEUE_MAX_BYTES = 33_554_432
/** The poll interval of the blocking waits for a delay process and for the lock of the faults. */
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
/**
 * How long expectations are repeated in a lab with a routing daemon: REROUTE_MS allows for a failed link, and
 * CONVERGENCE_MS counts from the daemon's start. OSPF waits 40 s by default.
 */
export const REROUTE_MS = 20_000
export const CONVERGENCE_MS = 60_000
/** In a lab with sites, how long the nodes may search for their paths. */
export const PATH_SEARCH_MS = 30_000
/**
 * How long paths must stay unchanged to count as found. Within this time a node gives up a broken path with traffic.
 */
export const PATH_STEADY_MS = 2_000
/** How long checks wait for IPv6 duplicate address detection, which takes up to 2 s by default. */
export const DAD_MS = 3_000
/** Time for a routing daemon to start and to switch forwarding on, as zebra does. */
export const ROUTER_START_MS = 10_000
/** While an expectation waits for routes, the time between two traces of it. */
export const RETRACE_MS = 5_000
/** Limits of the traces that look for the cause of a lost packet: per check, running at once, and running or queued. */
export const TRACES_PER_CHECK_MAX = 3
export const TRACES_AT_ONCE_MAX = 4
export const TRACES_WAITING_MAX = 16
export const TRACE_TIMEOUT_MS = 30_000
/** The most UDP requests that run in parallel. Each needs a socket. */
export const PARALLEL_REQUESTS_MAX = 256

/**
 * The ports for the page, tried in order so that an open page finds a restarted daemon again. If all are taken, the
 * kernel chooses a port.
 */
export const PAGE_PORTS = [8520, 8521, 8522, 8523, 8524, 8525, 8526, 8527]
