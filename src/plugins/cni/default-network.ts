/**
 * The default network of CNI runtimes. containerd, CRI-O and Multus take the first file of the directory by name, and
 * containerd with `max_conf_num = 2` also the second. So two files sort before those of the networks, and hold these
 * places whatever networks are created or removed. The choice has a file that runtimes do not read: `podman network
 * prune` deletes configurations.
 */
import * as z from "zod"
import { parseJson } from "../../base/json.ts"
import { DEFAULT_TENANT, foldName, qualifiedName } from "../../model/name-rule.ts"
import type { DescribedNetwork, DirectoryState } from "../containers/network-files.ts"
import { configText, FILE_PREFIX, isOwnConfig } from "./config-files.ts"

/** `-` sorts before the first character of any network's name. */
export const CHOICE_FILE = `${FILE_PREFIX}-0-choice`
export const DEFAULT_CONFIGS = [
  { file: `${FILE_PREFIX}-1-default.conflist`, name: "ovl-default" },
  { file: `${FILE_PREFIX}-2-second.conflist`, name: "ovl-second" },
] as const

/** `networks` are qualified names, one for each of DEFAULT_CONFIGS at most. */
export const choiceSchema = z.object({ networks: z.array(z.string()), byOperator: z.boolean() })
type Choice = z.infer<typeof choiceSchema>

const configSchema = z.object({ plugins: z.tuple([z.object({ network: z.string().optional() })]) })

export function choiceText(networks: readonly string[], byOperator: boolean): string {
  return `${JSON.stringify({ networks, byOperator })}\n`
}

/** By name. Without networks and without a choice there is no file, so that runtimes find no configuration. */
export function defaultNetworkFiles(state: DirectoryState): Map<string, string> {
  const choice = parseJson(choiceSchema, state.present.get(CHOICE_FILE) ?? null) ?? firstChoice(state)
  const files = new Map<string, string>()
  if (choice) files.set(CHOICE_FILE, choiceText(choice.networks, choice.byOperator))
  if (state.networks.length === 0 && !choice?.networks.length) return files
  for (const [at, { file, name }] of DEFAULT_CONFIGS.entries()) {
    const fields = { default: true, network: choice?.networks[at], socket: state.socket } as const
    files.set(file, configText(freeName(name, state.networks), fields))
  }
  return files
}

/** Of two configurations with one name, runtimes take the first, which would hide the network's. */
function freeName(name: string, networks: readonly DescribedNetwork[]): string {
  return networkCalled(networks, name) ? freeName(`${name}-0`, networks) : name
}

/** What runtimes take now, else the oldest network that is not a tenant's. Null until there is one. */
function firstChoice(state: DirectoryState): Choice | null {
  const taken = networksTakenNow(state)
  if (taken.length > 0) return { networks: taken, byOperator: false }
  const [oldest] = state.networks
    .filter(({ tenant, subnets }) => tenant === DEFAULT_TENANT && subnets.length > 0)
    .sort((a, b) => Date.parse(a.created) - Date.parse(b.created))
  return oldest ? { networks: [oldest.name], byOperator: false } : null
}

/** The network of ovl's first file, as 0.3.0 has left it. That of the second counts if a container is on both. */
function networksTakenNow({ present, networks, endpoints }: DirectoryState): string[] {
  const [first, second] = [...present]
    .filter(([name, text]) => isOwnConfig(name, text))
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([, text]) => parseJson(configSchema, text)?.plugins[0].network)
  if (first === undefined) return []
  if (second === undefined) return [first]
  const containersOn = (name: string) => {
    const id = networkCalled(networks, name)?.id
    return new Set(endpoints.flatMap(({ networkId, owner }) => (networkId === id && owner ? owner.id : [])))
  }
  return containersOn(first).isDisjointFrom(containersOn(second)) ? [first] : [first, second]
}

/** Only by its name: the name of a removed network may be the beginning of another's id. */
export function networkCalled<T extends DescribedNetwork>(networks: Iterable<T>, name: string): T | undefined {
  return [...networks].find((each) => foldName(qualifiedName(each)) === foldName(name))
}
