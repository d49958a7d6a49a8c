/** Without zod, for the command line and the page. */
import type { FlowRow, FlowView } from "./flow.ts"

/** `5432/tcp`, `icmp`, or `protocol 47`. */
export function flowPortText({ protocol, port }: Pick<FlowRow, "protocol" | "port">): string {
  if (port !== null) return `${port}/${protocol}`
  return protocol === "icmp" ? protocol : `protocol ${protocol}`
}

/** No rule has been added for it since. */
export function isStillRefused({ verdict, allowedBy }: FlowView): boolean {
  return verdict === "refused" && allowedBy === null
}
