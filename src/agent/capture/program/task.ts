/** What the daemon tells the capture program on its standard input: one JSON document a line, the task first. */

/** A ring buffer: the frames of one interface, or of all interfaces of a namespace. */
export interface CaptureSource {
  /** Path of the namespace; null: the host's own. */
  namespace: string | null
  /** Null: all interfaces except `lo` and the bridge of a network. */
  device: string | null
  /** Points of capture by interface name. Other interfaces are called `<interface>@<node>`. */
  names: Record<string, string>
  /** Describes all its points: the network, `egress` or `underlay`. */
  description: string
  /** The filter program, in base64. */
  filter: string
}

export interface CaptureTask {
  node: string
  sources: CaptureSource[]
  /** Other nodes, whose frames arrive on standard input. */
  remotes: string[]
  snaplen: number
  /** Ends after this number of frames. */
  count: number | null
  /** Ends after this time, counted from when all nodes capture. */
  forMs: number | null
  /** For the reader of the file, such as the names of nodes that take no part. */
  comments: string[]
  /** Where the caller offers its file, and the size that the file may reach. */
  handover: { socket: string; maxBytes: number | null } | null
}

/** A line after the task. */
export type CaptureInput =
  /** Pcapng blocks of another node, in base64. */
  | { node: string; data: string }
  /** The other node sends nothing more. */
  | { node: string; ended: true }
  /** Names of interfaces that were created since, in the namespace of a network. */
  | { namespace: string; names: Record<string, string> }
