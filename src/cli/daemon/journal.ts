import { fstatSync } from "node:fs"

const STDERR = 2

/**
 * Whether stderr is connected to systemd's journal: JOURNAL_STREAM has the device and inode of that socket
 * (systemd.exec(5)). They do not match if stderr was redirected.
 */
export function isJournal(stream: string | undefined, fd = STDERR): boolean {
  if (stream === undefined) return false
  const { dev, ino } = fstatSync(fd, { bigint: true })
  return stream === `${dev}:${ino}`
}
