/** A network's setting `--proxy-labels`. */
import type { NetworkRecord, NetworkSpec } from "./network.ts"

export type ProxyLabelsRequest = Pick<NetworkSpec, "proxyLabels">
type Stored = Pick<NetworkRecord, "proxyLabels">

/** Returns the value that a user has set, or undefined if the network still has the value of its creation. */
export function chosenProxyLabels({ proxyLabels }: Stored): boolean | undefined {
  return proxyLabels === "default" ? undefined : proxyLabels
}

/** Returns the setting after a request. A request without it keeps the value, so an upgrade never turns it on. */
export function proxyLabelsSetting(request: ProxyLabelsRequest, before: Stored = {}): Stored {
  const { proxyLabels = before.proxyLabels } = proxyLabelsChange(before, request)
  return proxyLabels === undefined ? {} : { proxyLabels }
}

/** Returns the update that turns the setting `found` into `wanted`. It is empty if nothing changes. */
export function proxyLabelsChange(found: Stored, { proxyLabels }: ProxyLabelsRequest): ProxyLabelsRequest {
  const present = found.proxyLabels === "default" ? true : found.proxyLabels
  return proxyLabels === undefined || proxyLabels === present ? {} : { proxyLabels }
}

/** Returns the command line's option for a request. */
export function proxyLabelsOptions({ proxyLabels }: ProxyLabelsRequest): string[] {
  if (proxyLabels === undefined) return []
  return [proxyLabels ? "--proxy-labels" : "--no-proxy-labels"]
}
