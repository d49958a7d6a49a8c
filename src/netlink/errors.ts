/** The kernel's refusals: error number, its explanation if there is one, and the request. */
import { OvlError } from "../base/errors.ts"
import { errnoText, LinuxError } from "../linux/errno.ts"

/** A request that the kernel refused: `link add vxlan1 ...: EEXIST, A VXLAN device with the specified VNI exists`. */
export class NetlinkError extends LinuxError {
  /** The kernel's explanation (extended acknowledgement); empty if it gave none. */
  readonly extended: string
  /** The request as an `ip` or `bridge` line. */
  readonly request: string
  /** The request's index in its batch, from 0. */
  readonly index: number

  constructor(request: string, errno: number, extended: string, index: number) {
    super(request, errno, extended === "" ? errnoText(errno) : extended)
    this.name = "NetlinkError"
    this.extended = extended
    this.request = request
    this.index = index
  }
}

/** The kernel sent bytes that are not a valid netlink message. */
export function malformed(what: string): OvlError {
  return new OvlError("netlink_malformed", `reading a netlink message: ${what}`)
}
