/** Asks before a command destroys what the user may not have meant to. Without a terminal the command is refused. */
import { OvlError } from "../base/errors.ts"
import type { BaseContext } from "./context.ts"
import type { Io } from "./io/io.ts"
import { NO_CONFIG_KEY } from "./option.ts"
import { escapeControls } from "./render/text.ts"

const ANSWER_MAX_BYTES = 64

/** Declares `--yes` or `--force`. The variable names its command, so that no variable consents to all commands. */
export function consentOption(variable: `OVL_${string}_${"YES" | "FORCE"}`, description: string) {
  return { kind: "flag", config: NO_CONFIG_KEY, variable, description } as const
}

export interface Loss {
  /** Why the command needs consent, as a clause: `node host-2 is running`. */
  reason: string
  /** What the command removes, one text for each object, as `--dry-run` lists it. Empty if the caller has listed it. */
  objects: readonly string[]
  /** The option that gives the consent. */
  option: "--yes" | "--force"
  /** The rest of the hint after the option's name: what the command then destroys, and what to do instead. */
  effect: string
  /** What the command has done before it asks. Default: `nothing was changed`. */
  done?: string
}

/**
 * Lists the loss and asks on the terminal. Call it before the first change, and only if the option was not given.
 * Errors: consent_missing (conflict) without a terminal, and for any answer but yes.
 */
export function requireConsent({ io, commandName }: BaseContext, loss: Loss): void {
  const { reason, objects, option, effect, done = "nothing was changed" } = loss
  if (canAsk(io)) {
    const lines = [objects.length > 0 ? `${reason}; ${commandName} removes:` : reason, ...objects].map(escapeControls)
    if (askYesOrNo(io, `${lines.join("\n  ")}\nContinue?`)) return
  }
  throw new OvlError("consent_missing", `${commandName}: ${done}: ${reason}`, {
    hint: `${option} ${effect}`,
  })
}

/** A question on a redirected stderr would wait unseen. */
export function canAsk(io: Io): boolean {
  return io.stdinIsTerminal && io.stderrIsTerminal
}

/** Prints the question, and returns whether the next line of standard input is `y` or `yes`. */
export function askYesOrNo(io: Io, question: string): boolean {
  io.stderr(`${question} [y/N] `)
  let answer = ""
  while (answer.length < ANSWER_MAX_BYTES) {
    const [byte] = io.readStdin(1)
    if (byte === undefined || byte === 0x0a) break
    answer += String.fromCharCode(byte)
  }
  return /^y(es)?$/i.test(answer.trim())
}
