import { OvlError } from "../../base/errors.ts"

export function notMember(name: string): OvlError {
  return new OvlError("not_member", `node ${name}: its membership has ended`, {
    kind: "forbidden",
    hint: "to join again: ovl node rm on another node, ovl down --all here, then ovl join",
  })
}

export function nodeIsSelf(name: string): OvlError {
  return new OvlError("node_is_self", `cannot remove node ${name}: it is this node`, {
    kind: "conflict",
    hint: "run `ovl leave`, or remove it from another node",
  })
}

export function notAServer(name: string): OvlError {
  return new OvlError("not_a_server", `cannot remove server ${name}: it is a client`, {
    kind: "conflict",
    hint: `to end its membership: ovl node rm ${name}`,
  })
}
