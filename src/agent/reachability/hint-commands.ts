/** Commands for hints, which look into a namespace or a workload. */
import { shellWord } from "../../base/shell-word.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { isBehindRelay } from "../../model/endpoint-kind.ts"
import { HOST_NAMESPACE, type NamespacePath, NETNS_DIRECTORY } from "../../model/kernel/dataplane.ts"

/** The command line that runs `command` in a namespace, with the host's programs. */
export function commandIn(netns: NamespacePath, command: string): string {
  if (netns === HOST_NAMESPACE) return command
  if (!netns.startsWith(`${NETNS_DIRECTORY}/`)) return `nsenter --net=${shellWord(netns)} ${command}`
  const name = shellWord(netns.slice(NETNS_DIRECTORY.length + 1))
  const [program, ...rest] = command.split(" ")
  const takesName = program === "ip" || program === "bridge"
  return takesName ? `${program} -n ${name} ${rest.join(" ")}` : `ip netns exec ${name} ${command}`
}

/** The same in an endpoint's workload. For a guest, a command that shows what its port carries. */
export function commandInWorkload(endpoint: EndpointRecord, command: string): string {
  return endpoint.netns === null || isBehindRelay(endpoint)
    ? `ovl capture ${endpoint.name}`
    : commandIn(endpoint.netns, command)
}
