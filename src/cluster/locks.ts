/** Names of the locks that transactions hold while they run (see `transactions.ts`). */
export const NETWORKS_LOCK = "networks"
export const NODES_LOCK = "nodes"
export const TOKENS_LOCK = "tokens"
export const RECOVERY_LOCK = "recovery"
export const networkLock = (networkId: string): string => `network/${networkId}`
export const endpointLock = (endpointId: string): string => `endpoint/${endpointId}`
export const livenessLock = (nodeId: string): string => `alive/${nodeId}`
