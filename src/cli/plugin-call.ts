/** Container runtimes start ovl under other names. Decided before the command table is loaded, for a fast start. */
import { basename, dirname } from "node:path"

type Program = () => Promise<number>

/** The plugin as which this process was started, or null. `invokedAs` is the first word of its command line. */
export function pluginCall(invokedAs: string, args: readonly string[], env: NodeJS.ProcessEnv): Program | null {
  const folder = dirname(invokedAs)
  const isCni = folder.endsWith("/cni/bin") || env.CNI_COMMAND !== undefined
  if (isCni && args.length === 0) return () => runCni(env)
  if (basename(folder) === "netavark") return () => runNetavark(args)
  return null
}

async function runCni(env: NodeJS.ProcessEnv): Promise<number> {
  const { cniProgram } = await import("../plugins/cni/program.ts")
  return withOutput((out) => cniProgram(env, Bun.stdin.stream(), out))
}

async function runNetavark(args: readonly string[]): Promise<number> {
  const { netavarkProgram } = await import("../plugins/podman/program.ts")
  return withOutput((out) => netavarkProgram(args, Bun.stdin.stream(), out))
}

/** Loading `process.stdout` takes as long as the whole start of the program. */
async function withOutput(program: (out: (text: string) => void) => Promise<number>): Promise<number> {
  const output: string[] = []
  const status = await program((text) => output.push(text))
  if (output.length > 0) await Bun.write(Bun.stdout, output.join(""))
  return status
}
