/** Shifts the clocks of running processes with libfaketime. */
import { existsSync, renameSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { TestCluster } from "./cluster.ts"

const LIBRARY = `/usr/lib/${process.arch === "x64" ? "x86_64" : "aarch64"}-linux-gnu/faketime/libfaketimeMT.so.1`

export const NO_FAKETIME = existsSync(LIBRARY) ? null : "faketime is not installed"

export interface ShiftedClock {
  /** These variables give the clock to a process and to its children. */
  env: Record<string, string>
  /** Sets the distance from the real time, such as `+400d`, or `+90` for seconds. */
  set(offset: string): void
}

/** The shift applies to the wall clock. With `monotonic` it also applies to the uptime and to timers. */
export function shiftedClock({ scratch }: TestCluster, offset: string, { monotonic = false } = {}): ShiftedClock {
  const file = join(scratch, "faketime")
  const set = (text: string) => {
    writeFileSync(`${file}.new`, text)
    renameSync(`${file}.new`, file)
  }
  set(offset)
  const env = {
    LD_PRELOAD: LIBRARY,
    FAKETIME_TIMESTAMP_FILE: file,
    FAKETIME_NO_CACHE: "1",
    FAKETIME_DONT_FAKE_MONOTONIC: monotonic ? "0" : "1",
  }
  return { env, set }
}
