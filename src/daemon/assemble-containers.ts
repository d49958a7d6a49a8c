/** Creates the parts that the plugins of all container runtimes share. */
import type { AgentContext } from "../agent/components.ts"
import type { StateFiles } from "../agent/host/state-file.ts"
import { ContainerLabels } from "../plugins/containers/container-labels.ts"
import { ContainerAliases } from "../plugins/containers/names/container-aliases.ts"
import { DnsRedirects } from "../plugins/containers/names/dns-redirects.ts"

export type ContainerParts = ReturnType<typeof assembleContainers>

export function assembleContainers(context: AgentContext, stateFiles: StateFiles) {
  return {
    containerLabels: new ContainerLabels({ ...context, stateFiles }),
    containerAliases: new ContainerAliases({ ...context, stateFiles }),
    dnsRedirects: new DnsRedirects({ ...context, stateFiles }),
  }
}
