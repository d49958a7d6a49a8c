import { OvlError } from "../../base/errors.ts"

/**
 * Builds the error for a node that has left the cluster. The hint must not say "here", because a command on another
 * node that names the departed node gets this error too.
 */
export function notMember(name: string): OvlError {
  return new OvlError("not_member", `node ${name}: no longer in the cluster`, {
    hint: `to join again: \`ovl down --all\` on ${name} stops its workloads and deletes its data; then \`ovl join\` there with a new token`,
  })
}

export function nodeIsSelf(name: string, action: "remove" | "limit" | "leave out" = "remove"): OvlError {
  return new OvlError("node_is_self", `cannot ${action} node ${name}: it is this node`, {
    hint: action === "remove" ? "run `ovl leave`, or remove it from another node" : "run the command on another node",
  })
}

export function notAServer(name: string): OvlError {
  return new OvlError("not_a_server", `cannot remove server ${name}: it is a client`, {
    kind: "conflict",
    hint: `to remove it from the cluster, with its endpoints: \`ovl node rm ${name}\``,
  })
}

/** Builds the error for an action that a limited node may not take. `what` follows "may not" in the message. */
export function limitedNode(name: string, what: string): OvlError {
  return new OvlError("node_limited", `node ${name} is limited and may not ${what}`, {
    hint: "do this on a node that is not limited; `ovl node ls` shows the access of each",
  })
}

/** The end of the hint for a server without its store. It is read on that server, or about it on another node. */
export const IF_STORE_IS_LOST =
  "If the store is lost, remove the node on another server with `ovl node rm`, with its endpoints; `ovl down --all` on its host stops the workloads and deletes the node's data; then join again"
