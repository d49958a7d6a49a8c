/** Faults of etcd and of ovl's keys in it. */
import { OvlError } from "../../base/errors.ts"
import { newProblem, type Problem, type WarningCode } from "../../model/problem.ts"

const RESTORE =
  "`ovl backup save --stale FILE` on the server that reports this with the highest index; stop all servers, and move `node.json` and `store` out of their data directories; then `ovl serve --restore FILE --store URL` on that one, and `ovl join --server --store URL` on the others"
export const FREE_SPACE =
  "`etcdctl compact REVISION` with the revision from `etcdctl endpoint status -w fields`, `etcdctl defrag --cluster`"

export const AUTO_COMPACTION =
  "start etcd with `--auto-compaction-retention=1h`, or with `auto-compaction-mode: periodic` and `auto-compaction-retention: 1h` in its --config-file"

/** Names an etcd setting both as a flag and as a key, because an etcd with a configuration file ignores all flags. */
function setting(name: string, value: string): string {
  return `\`--${name}=${value}\`, or \`${name}: ${value}\` in its --config-file`
}

/** Hints for what etcd or its HTTP server answers. */
const REFUSALS: [answer: RegExp, hint: string][] = [
  [/CommonName/, "with authentication, etcd's JSON gateway needs a client certificate without a common name"],
  [/user name is empty|authentication failed/, "check --store-user and --store-password-file"],
  [/permission denied/, "the role of etcd's user needs `readwrite` on the prefix"],
  [/request is too large|larger than max/, `etcd needs at least ${setting("max-request-bytes", "1048576")}`],
]
const NO_GATEWAY = `the address must be a client URL of etcd, with ${setting("enable-grpc-gateway", "true")}`
/**
 * Matches refusals that follow from etcd's replicated state. Any other may be due to one member's settings or version.
 */
const REFUSED_BY_ALL = /user name is empty|authentication failed|permission denied|required revision|lease not found/
/** Matches a member's temporary states. etcd 3.6 sends them with status 400, whereas 3.5 has 503 for the first two. */
const NOT_SERVING = /not supported for learner|not capable|not leader/

/** Hints for a connection that fails. */
const CONNECTION_FAULTS: [message: RegExp, hint: string][] = [
  [/^etcd at http:.*ECONNRESET/, "an etcd with TLS needs --store-ca or --store-tls, at every start"],
  [/handshake failed/, "etcd may demand a certificate (--store-cert), refuse this one, or have no TLS"],
  [/certificate/i, "--store-ca must be the authority of etcd's certificate, and that must be valid for this address"],
]
/** Matches the advice to programmers that Bun appends to connection errors, which is removed from messages. */
const RUNTIME_ADVICE = /\. (For more information, pass|Is the computer able|Does the server speak).*/

/**
 * Builds the error for a failed request. `why` is the answer of the member at `url` or, if `status` is 0, the reason
 * why there was none.
 */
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
  if (NOT_SERVING.test(why)) {
    const hint = "--store needs the address of a voting etcd member: `etcdctl member list`"
    return new OvlError("etcd_unreachable", message, { hint })
  }
  const refusal = REFUSALS.find(([answer]) => answer.test(why))?.[1]
  if (refusal || [400, 401, 403, 404].includes(status))
    return new OvlError("etcd_refused", message, { hint: refusal ?? NO_GATEWAY })
  const hint =
    CONNECTION_FAULTS.find(([fault]) => fault.test(message))?.[1] ??
    "run `etcdctl endpoint health` on this host, with the same addresses and certificates"
  return new OvlError("etcd_unreachable", message, { hint })
}

/**
 * Returns whether another member or a later attempt may succeed. After such an error, a write may have been applied.
 */
export function isOutage({ code }: OvlError): boolean {
  return code === "etcd_unreachable" || code === "etcd_no_quorum"
}

/** Whether every member would give this answer. */
export function isFinal(error: OvlError): boolean {
  return error.code === "etcd_refused" ? REFUSED_BY_ALL.test(error.message) : !isOutage(error)
}

/**
 * Combines the errors of several members. The result is an outage if any of them is, because a write may have been
 * applied there.
 */
export function allFailed(errors: OvlError[]): OvlError {
  const cause = errors.find(({ code }) => code === "etcd_no_quorum") ?? errors.find(isOutage) ?? errors[0]!
  const { code, kind, hint } = cause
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

export function warning(code: WarningCode, message: string, hint: string): Problem {
  return newProblem(code, { message, hint })
}
