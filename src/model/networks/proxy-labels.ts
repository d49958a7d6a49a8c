/** A network's setting `--proxy-labels`. */
import type { NetworkRecord, NetworkSpec } from "./network.ts"

type ProxyLabelsRequest = Pick<NetworkSpec, "proxyLabels">
type Stored = Pick<NetworkRecord, "proxyLabels">

/** Returns the value that a user has set, or undefined if the network still has the value of its creation. */
export function chosenProxyLabels({ proxyLabels }: Stored): boolean | undefined {
  return proxyLabels === "default" ? undefined : proxyLabels
}

/** Returns the setting after a request. A request without it keeps the value, so an upgrade never turns it on. */
export function proxyLabelsSetting(request: ProxyLabelsRequest, before: Stored = {}): Stored {
  const keepsDefault = request.proxyLabels && before.proxyLabels === "default"
  const proxyLabels = keepsDefault ? "default" : (request.proxyLabels ?? before.proxyLabels)
  return proxyLabels === undefined ? {} : { proxyLabels }
}
