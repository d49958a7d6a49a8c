/**
 * Writes the files that a workload sees as its own in /etc, and keeps what people have changed in them. For comparison,
 * the text that was written last is stored beside each file.
 */
import { readTextIfExists, rewriteInPlace } from "../host/atomic-files.ts"
import type { WorkloadPaths } from "./record.ts"

const MODE = 0o644

export interface EtcTexts {
  hosts: string
  hostname: string
  resolvConf: string
}

export function writeEtcFiles(paths: WorkloadPaths, texts: EtcTexts): void {
  update(paths.hosts, texts.hosts, mergeHosts)
  update(paths.resolvConf, texts.resolvConf, keepEdited)
  rewriteInPlace(paths.hostnameFile, `${texts.hostname}\n`, MODE)
}

/** `merge` combines the user's version of the `written` text with the new text. */
type Merge = (current: string, written: string, next: string) => string

function update(path: string, next: string, merge: Merge): void {
  const copy = `${path}.written`
  const [current, written] = [readTextIfExists(path), readTextIfExists(copy)]
  rewriteInPlace(path, current === null || written === null ? next : merge(current, written, next), MODE)
  // Not visible in the workload.
  rewriteInPlace(copy, next, 0o600)
}

/** The new text, and after it the lines that were added or edited. */
const mergeHosts: Merge = (current, written, next) => {
  const own = new Set([...linesOf(written), ...linesOf(next)])
  const added = linesOf(current).filter((line) => !own.has(line))
  return next + added.map((line) => `${line}\n`).join("")
}

/** An edited resolv.conf is left alone, as Docker does. */
const keepEdited: Merge = (current, written, next) => (current === written ? next : current)

function linesOf(text: string): string[] {
  return text.split("\n").filter((line) => line.trim() !== "")
}
