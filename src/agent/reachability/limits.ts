/** Receive buffer of a probe's or ping's socket. */
export const PROBE_BUFFER_BYTES = 1_048_576
/** How long the last requests of a ping may take to be answered. */
export const PING_ANSWER_WAIT_MS = 1_000

/** How long a ping or a trace waits for the answer to one DNS query. */
export const LOOK_UP_WAIT_MS = 5_000
