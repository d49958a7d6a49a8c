import { OvlError } from "../../base/errors.ts"

export function notMember(name: string): OvlError {
  return new OvlError("not_member", `node ${name}: no longer in the cluster`, {
    hint: "to join again: ovl node rm on another node, ovl down --all here, then ovl join",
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
    hint: `to remove it from the cluster: ovl node rm ${name}`,
  })
}

/** `what` completes the sentence "It may not". */
export function limitedNode(name: string, what: string): OvlError {
  return new OvlError("node_limited", `node ${name} is limited and may not ${what}`, {
    hint: "do this on a node that is not limited; `ovl node ls` shows the access of each",
  })
}
