let inherited: number | undefined

/**
 * Sets the umask that systemd gives a service. Call it before creating files that other users read, such as a
 * workload's /etc/hosts, the settings of systemd-networkd and /run/netns. A file with a secret is created with a mode
 * of its own.
 */
export function setStandardUmask(): void {
  const before = process.umask(0o022)
  inherited ??= before
}

/** Returns the umask with which this process was started. */
export function inheritedUmask(): number {
  return inherited ?? process.umask()
}
