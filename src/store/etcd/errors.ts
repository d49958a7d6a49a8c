/** Faults of etcd and of ovl's keys in it. */
import { OvlError } from "../../base/errors.ts"
import type { Problem } from "../../model/node.ts"

const RESTORE =
  "`ovl backup save --stale FILE` on the server that reports this with the highest index; stop all servers, and move `node.json` and `store` out of their data directories; then `ovl serve --restore FILE --store URL` on that one, and `ovl join --server --store URL` on the others"
export const FREE_SPACE =
  "`etcdctl compact REVISION` with the revision from `etcdctl endpoint status -w fields`, `etcdctl defrag --cluster`"

/** Hints for what etcd or its HTTP server answers. */
const REFUSALS: [answer: RegExp, hint: string][] = [
  [/CommonName/, "with authentication, etcd's JSON gateway needs a client certificate without a common name"],
  [/user name is empty|authentication failed/, "check --store-user and --store-password-file"],
  [/permission denied/, "the role of etcd's user needs `readwrite` on the prefix"],
  [/request is too large|larger than max/, "ovl needs an etcd with `--max-request-bytes` of 1 MiB or more"],
]

/** Hints for a connection that fails. */
const CONNECTION_FAULTS: [message: RegExp, hint: string][] = [
  [/^etcd at http:.*ECONNRESET/, "an etcd with TLS needs --store-ca or --store-tls, at every start"],
  [/handshake failed/, "etcd may demand a certificate (--store-cert), refuse this one, or have no TLS"],
  [/certificate/i, "--store-ca must be the authority of etcd's certificate, and that must be valid for this address"],
]
/** The runtime's advice to programmers. */
const RUNTIME_ADVICE = /\. (For more information, pass|Is the computer able|Does the server speak).*/

/** `why`: the answer of the member at `url`, or the reason for its absence, when `status` is 0. */
export function requestFailed(url: string, status: number, why: string): OvlError {
  const message = `etcd at ${url}: ${why.replace(RUNTIME_ADVICE, "")}`
  if (why.includes("database space exceeded")) {
    const hint = `${FREE_SPACE}, then \`etcdctl alarm disarm\``
    return new OvlError("etcd_full", message, { hint })
  }
  if (why.includes("no leader")) {
    const hint = "more than half of etcd's members must run and reach each other: `etcdctl endpoint status`"
    return new OvlError("etcd_no_quorum", message, { hint })
  }
  const refusal = REFUSALS.find(([answer]) => answer.test(why))?.[1]
  if (refusal || [400, 401, 403, 404].includes(status))
    return new OvlError("etcd_refused", message, {
      hint: refusal ?? "the address must be a client URL of etcd with its JSON gateway on (`--enable-grpc-gateway`)",
    })
  const hint =
    CONNECTION_FAULTS.find(([fault]) => fault.test(message))?.[1] ??
    "run `etcdctl endpoint health` on this host, with the same addresses and certificates"
  return new OvlError("etcd_unreachable", message, { hint })
}

/** Whether another member or a later attempt may succeed. A write may have been done. */
export function isOutage({ code }: OvlError): boolean {
  return code === "etcd_unreachable" || code === "etcd_no_quorum"
}

/** One error for the outages of all members. */
export function allFailed(errors: OvlError[]): OvlError {
  const { code, kind, hint } = errors.find((error) => error.code === "etcd_no_quorum") ?? errors[0]!
  return OvlError.received({ code, kind, hint, message: errors.map(({ message }) => message).join("; ") })
}

export function damaged(key: string, remedy = RESTORE): OvlError {
  return new OvlError("etcd_damaged", `key ${key} in etcd is missing or was changed`, {
    hint: `a running leader repairs single keys; otherwise ${remedy}`,
  })
}

export function rewound(record: number): OvlError {
  const message = `etcd lacks record ${record}, which this server has applied: was it restored from an older backup?`
  return new OvlError("etcd_rewound", message, { hint: RESTORE })
}

export function prefixUsed(prefix: string, owner: string): OvlError {
  return new OvlError("etcd_prefix_used", `prefix ${prefix} in etcd belongs to ${owner}`, {
    hint: "choose another prefix, or join that cluster with an empty data directory: `ovl join --server`",
  })
}

export function problemOf({ code, message, hint }: OvlError): Problem {
  return { code, message, hint, level: "error" }
}

export function warning(code: Problem["code"], message: string, hint: string): Problem {
  return { code, message, hint, level: "warning" }
}
