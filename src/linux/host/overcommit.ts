/** Whether the kernel charges private writable mappings that are never used. */
import { readFileSync } from "node:fs"

/** Whether all processes share a commit limit (Documentation/mm/overcommit-accounting.rst). */
export function isOvercommitStrict(): boolean {
  return readFileSync("/proc/sys/vm/overcommit_memory", "utf8").trim() === "2"
}

/** Whether this process has a limit of its own on such mappings (RLIMIT_DATA, getrlimit(2)). */
export function hasDataLimit(): boolean {
  return /^Max data size +\d/m.test(readFileSync("/proc/self/limits", "utf8"))
}
