/** Turns a refusal of the kernel into an error that names the operation and a remedy. */
import type { KindOf } from "../../base/codes/codes.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { isErrno, LinuxError } from "../../linux/errno.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { type Operation, renderOperation } from "../../model/kernel/operation.ts"

/** The maximum number of failed operations that one error message names. */
const APPLY_FAILURES_NAMED_MAX = 3

/**
 * Builds the error for a failed operation. An error that already has a specific code keeps it. The kernel's refusals
 * become `kernel_refused`, except for the common refusals, which have their own codes.
 */
export function operationError(operation: Operation, thrown: unknown): OvlError {
  const line = renderOperation(operation)
  const setsIpv6 = operation.op === "addr-add" && operation.address.includes(":")
  if (setsIpv6 && isErrno(thrown, "EINVAL", "EACCES", "EOPNOTSUPP", "EAFNOSUPPORT")) {
    return new OvlError("kernel_unsupported", `${line}: the interface has no IPv6`, {
      cause: thrown,
      hint: "IPv6 must be on in this host (no ipv6.disable=1), and needs an MTU of 1280: 1330 between the hosts",
    })
  }
  if (isErrno(thrown, "EPERM", "EACCES")) {
    return new OvlError("not_permitted", `${line}: ${(thrown as Error).message}`, {
      cause: thrown,
      kind: "forbidden",
      hint: "run the daemon as root (it needs CAP_NET_ADMIN and CAP_SYS_ADMIN)",
    })
  }
  if (!(thrown instanceof LinuxError)) {
    const error = asOvlError(thrown)
    return new OvlError(error.code, `${line}: ${error.message}`, { kind: error.kind, hint: error.hint, cause: thrown })
  }
  const detail = thrown.why
  const options = { cause: thrown }
  switch (thrown.errnoName) {
    case "EOPNOTSUPP":
      return new OvlError("kernel_unsupported", `${line}: ${detail}`, {
        ...options,
        hint: "a kernel module is missing: try `modprobe vxlan bridge veth` (CONFIG_VXLAN, CONFIG_BRIDGE, CONFIG_VETH)",
      })
    case "EADDRINUSE":
      return new OvlError("vxlan_port_taken", `${line}: ${detail}`, {
        ...options,
        hint: "another program listens on the VXLAN port: `ss -ulnp` shows it",
      })
    case "EEXIST":
      if (operation.op === "veth-add") return interfaceTaken(operation, options)
      break
  }
  return new OvlError("kernel_refused", `${line}: ${detail}`, {
    ...options,
    kind: thrown.kind as KindOf<"kernel_refused">,
  })
}

export function interfaceTaken(
  operation: Extract<Operation, { op: "veth-add" }>,
  options: { cause?: unknown } = {},
): OvlError {
  const { peer, name } = operation
  if (peer.ns === HOST_NAMESPACE && operation.ns !== HOST_NAMESPACE)
    return new OvlError("ifname_taken", `${peer.name}: another program's link has this name`, {
      ...options,
      hint: "ovl needs the name; give that link another one",
    })
  return new OvlError(
    "ifname_taken",
    `interface ${peer.name} in ${peer.ns}: the name is taken, or ${name} exists already`,
    {
      ...options,
      hint: "choose another --ifname, or omit it for the next free one",
    },
  )
}

export interface Failure {
  operation: Operation
  error: OvlError
}

/** Returns the error of the first failure, with the number of further failures in its message. */
export function summarizeFailures(failures: readonly Failure[]): OvlError {
  const first = failures[0]!.error
  if (failures.length === 1) return first
  const others = failures.slice(1, APPLY_FAILURES_NAMED_MAX).map(({ operation }) => renderOperation(operation))
  const message = `${first.message} (and ${failures.length - 1} more, such as: ${others.join("; ")})`
  return new OvlError(first.code, message, { kind: first.kind, hint: first.hint, cause: first })
}

/**
 * Builds the error for a VNI that another program's device uses. The hint never suggests deleting that device. `owner`
 * is null if the device was not found.
 */
export function vniTakenError(
  { vni, port }: Extract<Operation, { op: "vxlan-add" }>,
  owner: { where: string; device: string } | null,
): OvlError {
  const usedBy = owner
    ? `in use by ${owner.device} in ${owner.where}`
    : "in use by a device in a namespace that ovl cannot see, or one that is being removed"
  return new OvlError("vni_taken_on_host", `VNI ${vni}, UDP port ${port}: ${usedBy}`, {
    hint: owner
      ? "the device belongs to another program; create the network again without --vni, which avoids VNIs in use"
      : "try again, or create the network again without --vni, which avoids VNIs in use",
  })
}

export function namespaceNotFound(ns: string): OvlError {
  return new OvlError("netns_not_found", `${ns}: no such namespace`)
}
