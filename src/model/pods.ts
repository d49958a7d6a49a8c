/** Recognises the pods of Kubernetes among endpoints. Their records have no field for it, only the names of `podNames`. */
import { aliasesOf } from "./aliases.ts"
import type { EndpointRecord } from "./endpoint.ts"
import { foldName } from "./name-rule.ts"

/** Podman is recognised by this as a caller of the CNI plugin. */
export const PODMAN_NAMESPACE = /\/netns\/netns-[0-9a-f-]{36}$/
/** The end of the name of a container whose own names are taken, or too long. */
const SHORT_ID = /-[0-9a-f]{12}$/

export interface Pod {
  name: string
  namespace: string
}

/** A pod has both names. The first one that is free in the cluster is that of its workload, the others are aliases. */
export function podNames({ name, namespace }: Pod): [short: string, qualified: string] {
  return [name, `${name}.${namespace}`]
}

/** Null for other endpoints. */
export function podOf(endpoint: EndpointRecord): Pod | null {
  if (endpoint.owner?.program !== "cni" || PODMAN_NAMESPACE.test(endpoint.netns ?? "")) return null
  const workload = foldName(endpoint.workload)
  const names = new Set([workload, ...aliasesOf(endpoint).map(foldName)])
  for (const qualified of names) {
    const dot = qualified.lastIndexOf(".")
    const name = qualified.slice(0, dot)
    if (dot < 0 || !names.has(name)) continue
    if (workload === name || workload === qualified || SHORT_ID.test(workload))
      return { name, namespace: qualified.slice(dot + 1) }
  }
  return null
}
