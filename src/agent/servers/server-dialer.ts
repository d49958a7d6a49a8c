/** Connects to a server by its node id. */
import type { ConnectOptions, PeerConnection } from "../../transport/peer.ts"

/** Opens a new connection, which the caller closes. Errors: the server's refusal, else of kind unavailable. */
export type ConnectServer = (
  nodeId: string,
  options?: Pick<ConnectOptions, "timeoutMs" | "limits">,
) => Promise<PeerConnection>
