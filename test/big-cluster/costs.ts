/** Assumed durations of what the simulation does not run, in milliseconds. */
export const COSTS = {
  /** One way between two hosts. */
  latency: 0.25,
  /** One read or write of a TLS socket, and each of its bytes. */
  socketCall: 0.015,
  socketByte: 0.000_002,
  /** The server's part of a TLS handshake. */
  handshake: 1,
  diskCommit: 1,
} as const
