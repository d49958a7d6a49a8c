/** Reads the build configuration of the running kernel. Used without root, when features cannot be tested. */
import { readFileSync } from "node:fs"
import { gunzipSync } from "node:zlib"

/** `y`: built in, `m`: module, `n`: not available. */
export type BuiltAs = "y" | "m" | "n"

/** Options by name without CONFIG_; null if the host has no readable configuration. */
export function readKernelConfig(): Map<string, BuiltAs> | null {
  const release = readIfExists("/proc/sys/kernel/osrelease")?.toString().trim() ?? ""
  const packed = readIfExists("/proc/config.gz")
  const text = packed ? gunzipSync(packed).toString() : readIfExists(`/boot/config-${release}`)?.toString()
  return text === undefined ? null : parseKernelConfig(text)
}

export function parseKernelConfig(text: string): Map<string, BuiltAs> {
  const options = new Map<string, BuiltAs>()
  for (const line of text.split("\n")) {
    const set = /^CONFIG_(\w+)=([ym])$/.exec(line)
    if (set) options.set(set[1]!, set[2] as BuiltAs)
    const unset = /^# CONFIG_(\w+) is not set$/.exec(line)
    if (unset) options.set(unset[1]!, "n")
  }
  return options
}

function readIfExists(path: string): Buffer | undefined {
  try {
    return readFileSync(path)
  } catch {
    return undefined
  }
}
