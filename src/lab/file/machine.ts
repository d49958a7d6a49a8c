/** What reading a lab file asks of the machine that is to run the lab. `workload/this-machine.ts` answers. */
export interface Machine {
  /** A file or directory, relative to the folder of the lab's file. Errors: file_not_found, file_unreadable. */
  readSource(path: string): { source: string; digest: string; isDirectory: boolean }
  /** Whether the path exists relative to the folder of the lab's file, and not relative to /. */
  isOnlyBeside(path: string): boolean
  /** Why a workload cannot have a file or directory of its own at this path; null if it can. */
  whyNotCoverable(target: string, isDirectory: boolean): string | null
  /** `path`: the workload's own PATH. */
  hasProgram(program: string, path: string | undefined): boolean
  /** Sets the values in a scratch namespace. Returns the reason for each key that fails. */
  trySysctls(sysctls: Readonly<Record<string, string>>): Map<string, string>
  /** Null if Docker or Podman can run containers. */
  whyNoEngine(): string | null
  hasImage(image: string): boolean
}
