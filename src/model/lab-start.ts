/** `ovl __lab-start LAB NAME COMMAND...`, with which a lab prepares a workload. */
export const START_WORD = "__lab-start"

/** A workload with `exec` starts as a shell that stops itself, and becomes the command when `lab up` continues it. */
export const HOLD_SCRIPT = 'kill -STOP $$; exec "$@"'

/** A workload's command as its lab's file has it. */
export function withoutLabStart(command: readonly string[]): readonly string[] {
  return command[1] === START_WORD ? command.slice(4) : command
}
