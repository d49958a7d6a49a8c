/** Works around the mistakes in the shape of a file, so that its other mistakes are reported in the same run. */
import { type Path, pathText, type YamlSource } from "./yaml-source.ts"

export interface Repair {
  /** The path of an unknown key, a missing key or a wrong value. */
  path: Path
  /** The known key that an unknown key is probably a misspelling of. */
  meantKey?: string
  isMissing: boolean
}

/** The value that is filled in for a missing required name. */
const PLACEHOLDER = "unknown"
/**
 * The only section from whose entries a wrong key may be dropped: the keys of a workload, other than its networks,
 * decide nothing about other entries.
 */
const SELF_CONTAINED = "workloads"

/**
 * Returns a copy of the file with its mistakes corrected or dropped, or null if dropping something would make other
 * entries look wrong. Each `doubtful` predicate takes the `what` of a later mistake, and says whether the repair may
 * have caused it.
 */
export function repair(original: Record<string, unknown>, repairs: readonly Repair[], source: YamlSource) {
  const data = JSON.parse(JSON.stringify(original)) as Record<string, unknown>
  const doubtful: ((what: string) => boolean)[] = []
  for (const { path, meantKey, isMissing } of repairs) {
    const isDropped = !isMissing && meantKey === undefined
    if (isDropped && (path[0] !== SELF_CONTAINED || path.length < 3)) return null
    // If part of a value is wrong, the workload's whole key is dropped.
    const at = isDropped ? path.slice(0, 3) : path
    const parentPath = at.slice(0, -1)
    const key = at.at(-1)!
    const parent = parentPath.reduce<Mapping | undefined>((value, part) => value?.[part] as Mapping | undefined, data)
    if (parent === undefined) continue
    if (meantKey !== undefined) parent[meantKey] ??= parent[key]
    if (isMissing) parent[key] = PLACEHOLDER
    else delete parent[key]
    if (meantKey !== undefined) source.alias(at, [...parentPath, meantKey])
    else if (isMissing) doubtful.push((what) => what === pathText(at))
    else doubtful.push((what) => dependentsOf(parentPath, key).some((each) => isWithin(what, each)))
    // Dropping a key may cause a mistake at its parent, such as "network is missing".
    if (isDropped) doubtful.push((what) => what === pathText(parentPath))
  }
  return { data, doubtful }
}

/** Returns the paths of the workload's keys that may look wrong only because `key` was dropped. */
function dependentsOf(workload: Path, key: string | number): string[] {
  const keys = ["network", "networks", "exec"].includes(String(key)) ? ["routes", "sysctls", "restart"] : ["restart"]
  return keys.map((each) => pathText([...workload, each]))
}

function isWithin(what: string, outer: string): boolean {
  return what === outer || what.startsWith(`${outer}.`) || what.startsWith(`${outer}[`)
}

type Mapping = Record<string | number, unknown>
