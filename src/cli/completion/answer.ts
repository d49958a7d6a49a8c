/** The internal command that the shells' completion scripts call: takes the words of the line, prints candidates. */
import { COMMANDS } from "../all-commands.ts"
import type { Client } from "../../client/client.ts"
import { tenantOf } from "../../model/name-rule.ts"
import { configKeys, loadConfiguration } from "../parse/config-file.ts"
import type { Runtime } from "../context.ts"
import { daemonAddress } from "../daemon-address.ts"
import { GLOBAL_OPTIONS } from "../global-options.ts"
import { resolveOptions } from "../parse/resolve-options.ts"
import { globalOptionsIn } from "../parse/split-line.ts"
import { completionText, liveNames, type LiveSources } from "./names.ts"
import { complete, type LabHost } from "./complete.ts"

/** Prints the completion candidates for `words`, and resolves to exit status 0. */
export async function completionProgram(words: readonly string[], runtime: Runtime): Promise<number> {
  const sources = (labHost: LabHost | null): LiveSources => ({
    client: () =>
      labHost === null ? clientOf(words, runtime) : clientOfLabHost(labHost, words.slice(words.indexOf("--") + 1, -1)),
    node: /(?:^| )--node[ =](\S+)/.exec(words.slice(0, -1).join(" "))?.[1],
    sleep: runtime.sleep,
    labs: labsHere,
  })
  const completion = await complete(words, (format, typed, labHost) => liveNames(format, typed, sources(labHost)))
  runtime.io.stdout(completionText(completion))
  return 0
}

/** The client for the daemon and the tenant chosen by the line, the environment or the configuration file. */
async function clientOf(words: readonly string[], runtime: Runtime): Promise<Client> {
  const { env } = runtime.io
  const globals = await globalOptionsIn(words.slice(0, -1))
  const { config } = resolveOptions({ config: GLOBAL_OPTIONS.config }, null, globals, env, new Map()).values
  const configuration = await loadConfiguration(config as string, async () => configKeys(COMMANDS))
  const options = resolveOptions(GLOBAL_OPTIONS, null, globals, env, configuration)
  // Completion must not read a token from standard input, which is the user's terminal.
  const address = await daemonAddress({ ...runtime.io, readStdin: () => new Uint8Array() }, options)
  return runtime.openClient({ ...address, tenant: options.values.tenant as string | undefined })
}

async function clientOfLabHost({ host, lab }: LabHost, words: readonly string[]): Promise<Client> {
  const { clientOf: daemonOf } = await import("../../lab/host/daemon.ts")
  const { resolveLabName } = await import("../../lab/list.ts")
  const { LabPaths } = await import("../../lab/paths.ts")
  const globals = await globalOptionsIn(words)
  const { values } = resolveOptions({ tenant: GLOBAL_OPTIONS.tenant }, null, globals, {}, new Map())
  return daemonOf(new LabPaths(resolveLabName(lab)), host).of(tenantOf(values))
}

async function labsHere(): ReturnType<LiveSources["labs"]> {
  const { listLabHosts } = await import("../../lab/list.ts")
  const { LabPaths } = await import("../../lab/paths.ts")
  return listLabHosts().map(({ name, hosts }) => {
    const workloads = new LabPaths(name).loadTopology()?.workloads ?? []
    const others = workloads.flatMap((each) => [each.name, ...each.networks])
    return { name, hosts: hosts.map((host) => host.name), others, workloads: workloads.map((each) => each.name) }
  })
}
