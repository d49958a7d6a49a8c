/**
 * A caller on the same host hands its file or pipe to the capture program, so that frames pass through neither the daemon
 * nor the caller. The caller listens in the run directory; the program connects and receives the descriptor. A byte from the
 * caller ends the capture, and the program's last act is to send the outcome. The HTTP response has all blocks but frames.
 */

export function handoverSocket(runDir: string, id: string): string {
  return `${runDir}/capture-${id}.sock`
}

export interface HandoverOutcome {
  frames: number
  /** OUTPUT_FULL, or the error code of a write, such as `EPIPE`; null if the capture has ended as it was asked to. */
  stoppedBy: string | null
}

export const OUTPUT_FULL = "limit"
