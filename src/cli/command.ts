/**
 * What a command is: data from which parsing, help, completion and the reference pages are derived. A command's file
 * declares its path, options, arguments and examples once; the types of `context.options` and `context.arguments` follow.
 */
import type { Context } from "./context.ts"
import type { ArgumentTable, OptionTable } from "./option.ts"

export interface Example {
  what: string
  line: string
}

/** The groups of commands on the first help page, in its order. */
export const TASKS = [
  "Nodes",
  "Networks",
  "Workloads on this node",
  "Keys and values",
  "Inspect and troubleshoot",
  "Labs on this machine",
] as const
export type Task = (typeof TASKS)[number]

export interface Command<O extends OptionTable = OptionTable, A extends ArgumentTable = ArgumentTable> {
  path: readonly string[]
  task: Task
  /** A summary of one line, without a full stop. */
  summary: string
  /** Longer description for the command's help page. */
  details?: string
  /** At least two examples, the most common first. A test parses each of them. */
  examples: readonly Example[]
  /**
   * Whether standard output is a stream or another program's output, and so may be empty. With `--json`, every other
   * command prints one document: its own, or `{"ok": true}`.
   */
  isStream?: boolean
  options: O
  /** The options that few users need, by their heading in `--help`. `-h` leaves them out. */
  headings?: Readonly<Record<string, readonly NoInfer<keyof O & string>[]>>
  arguments: A
  /** Resolves to the exit status, or to nothing if the command fails only by throwing. */
  run(context: Context<O, A>): Promise<number> | Promise<void>
}

type Empty = Record<never, never>

/** Infers the types of a command's options and arguments. Both default to none. */
export function defineCommand<const O extends OptionTable = Empty, const A extends ArgumentTable = Empty>(
  command: Omit<Command<O, A>, "options" | "arguments"> & { options?: O; arguments?: A },
): Command {
  // The cast erases the option and argument types for the command table. It is safe, because `run` is only called with
  // values made from the same declaration.
  return { options: {}, arguments: {}, ...command } as unknown as Command
}

/** The command's name in error messages: `network create`. */
export function nameOf(command: Command): string {
  return command.path.join(" ")
}

/**
 * Groups of synonymous verbs. A command with one verb of a group also accepts the others; help shows only the declared
 * verb.
 */
export const SAME_VERBS: readonly (readonly string[])[] = [
  ["create", "add"],
  ["rm", "remove", "delete", "del"],
  ["ls", "list"],
  ["inspect", "show"],
  ["update", "set", "put"],
  ["connect", "attach"],
  ["disconnect", "detach"],
]

/** Returns the command's path, followed by its aliases with each synonym of its verb. */
export function pathsOf({ path }: Command): readonly (readonly string[])[] {
  const noun = path.slice(0, -1)
  const verb = path.at(-1)!
  const same = noun.length === 0 ? [] : (SAME_VERBS.find((verbs) => verbs.includes(verb)) ?? [])
  return [path, ...same.filter((each) => each !== verb).map((each) => [...noun, each])]
}

/** The command as the user types it: `ovl network create`. */
export function invocationOf(command: Command): string {
  return `ovl ${nameOf(command)}`
}

// Exit statuses that do not come from an error.

/** The exit status of `status`, `doctor` and `lab verify` when the command worked and found a fault. */
export const DEGRADED = 7
/** The exit status when a foreground command could not be started. Docker uses the same status. */
export const NOT_STARTED = 125
