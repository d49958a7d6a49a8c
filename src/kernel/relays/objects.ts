/** The kernel state of a relay, as a list of objects that are each compared and written. */
import { withNamespace } from "../../linux/namespaces.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import { readSysctl, writeSysctl } from "../sysctl.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import type { Table } from "../tables/table.ts"

export interface RelayObject {
  name: string
  isCorrect: () => boolean
  write: () => void
}

/** In order. Returns the names of those that it wrote. */
export function ensureObjects(objects: readonly RelayObject[]): string[] {
  const written: string[] = []
  for (const { name, isCorrect, write } of objects) {
    if (isCorrect()) continue
    write()
    written.push(name)
  }
  return written
}

export function sysctlObject(ns: NamespacePath, key: string, value: string): RelayObject {
  return {
    name: key,
    isCorrect: () => withNamespace(ns, () => readSysctl(key)) === value,
    write: () => writeSysctl(ns, key, value, null),
  }
}

/** A table without chains is removed. */
export function tableObject(ns: NamespacePath, base: Table): RelayObject {
  const table = new OwnedTable(ns, base)
  return { name: `table ${table.name}`, isCorrect: () => table.matches(), write: () => table.replace() }
}
