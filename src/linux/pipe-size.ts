/** The capacity of a pipe (F_SETPIPE_SZ in fcntl(2)). */
import { libc } from "./ffi.ts"

const F_SETPIPE_SZ = 1_031

/** Lets a pipe hold this many bytes, so that its ends wake each other less often. Failures, as for a file, are ignored. */
export function enlargePipe(fd: number, bytes: number): void {
  libc().calls.fcntl(fd, F_SETPIPE_SZ, bytes)
}
