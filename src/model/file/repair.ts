/** Works around the mistakes in the shape of a file, so that its other mistakes are reported in the same run. */
import { type Path, pathText } from "./yaml-source.ts"

export interface Repair {
  /** Of an unknown key, a missing key or a wrong value. */
  path: Path
  /** What an unknown key probably stands for. */
  meantKey?: string
  isMissing: boolean
}

/** Stands for a required name. */
const PLACEHOLDER = "unknown"
/** The keys of a workload other than its networks decide nothing about other entries. */
const SELF_CONTAINED = "workloads"

/** Null if leaving something out would make other entries look wrong. `doubtful` takes the `what` of a mistake. */
export function repair(original: Record<string, unknown>, repairs: readonly Repair[]) {
  const data = JSON.parse(JSON.stringify(original)) as Record<string, unknown>
  const doubtful: ((what: string) => boolean)[] = []
  for (const { path, meantKey, isMissing } of repairs) {
    const isDropped = !isMissing && meantKey === undefined
    if (isDropped && (path[0] !== SELF_CONTAINED || path.length < 3)) return null
    // A wrong part of a value takes the whole key of the workload with it.
    const at = isDropped ? path.slice(0, 3) : path
    const [parentPath, key] = [at.slice(0, -1), at.at(-1)!]
    const parent = parentPath.reduce<Mapping | undefined>((value, part) => value?.[part] as Mapping | undefined, data)
    if (parent === undefined) continue
    if (meantKey !== undefined) parent[meantKey] ??= parent[key]
    if (isMissing) parent[key] = PLACEHOLDER
    else delete parent[key]
    // Positions and texts are looked up by the keys of the file, so nothing below a renamed key is reliable.
    const changed = pathText(isDropped ? parentPath : [...parentPath, meantKey ?? key])
    doubtful.push(
      (what) => what === pathText(parentPath) || `${what}.`.startsWith(`${changed}.`) || what.startsWith(`${changed}[`),
    )
  }
  return { data, doubtful }
}

type Mapping = Record<string | number, unknown>
