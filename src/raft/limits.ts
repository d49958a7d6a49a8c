/** Bounds on a leader's memory and traffic. Read them at the point of use: the simulation replaces them at run time. */

/** Size of the entries of one append. An append takes at least one entry. */
export const RAFT_APPEND_MAX_BYTES = 1024 * 1024

/** Unanswered appends with entries to one follower. */
export const RAFT_INFLIGHT_MAX_MESSAGES = 64

/** Size of the unanswered appends to one follower. The last one may pass it. */
export const RAFT_INFLIGHT_MAX_BYTES = 4 * 1024 * 1024

/** Data of the commands that this leader appended and has not applied. A single proposal may pass it. */
export const RAFT_UNCOMMITTED_MAX_BYTES = 16 * 1024 * 1024

/** Reads that wait on a leader. */
export const RAFT_READS_MAX = 16_384
