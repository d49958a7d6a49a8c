/** The runtimes for which `ovl install` can put files in place, and the file of a network for each. */
import * as z from "zod"
import { hasFamily } from "../../model/addresses/network-subnets.ts"
import { CNI_DIRECTORY, configText, FILE_PREFIX, isOwnConfig } from "../cni/config-files.ts"
import { CHOICE_FILE, defaultNetworkFiles } from "../cni/default-network.ts"
import { SOCKET_OPTION } from "../podman/program.ts"
import { routesOf } from "../podman/routes.ts"
import type { DescribedNetwork, NetworkFiles } from "./network-files.ts"
import { ignoredOptions, optionProblem } from "./options/option-checks.ts"
import { DNS_ADD } from "./options/option-table.ts"
import { parseJson, parseJsonOrNull } from "../../base/json.ts"
import { qualifiedName } from "../../model/name-rule.ts"

/** The configuration of a network for CNI runtimes. */
export const CNI_FILES: NetworkFiles = {
  runtime: "cni",
  link: "/opt/cni/bin/ovl",
  directory: CNI_DIRECTORY,
  nameOf: (network) => `${FILE_PREFIX}${network}.conflist`,
  textOf(network, socket) {
    const name = qualifiedName(network)
    return configText(name, { network: name, socket })
  },
  furtherFiles: defaultNetworkFiles,
  isOurs: (name, text) => name === CHOICE_FILE || isOwnConfig(name, text),
}

const DRIVER = "ovl"

/**
 * Returns the network in Podman's format. Podman's IPAM is off, because it would give out the same addresses on each
 * host.
 */
export function podmanNetwork({ id, name, tenant, subnets, internal, labels, created }: DescribedNetwork) {
  const routes = routesOf({ labels })
  return {
    name: qualifiedName({ name, tenant }),
    id,
    driver: DRIVER,
    created,
    subnets: subnets.map(({ subnet, gateway }) => ({ subnet, gateway: gateway ?? undefined })),
    ...(routes.length > 0 && { routes }),
    ipv6_enabled: hasFamily(subnets, 6),
    internal,
    dns_enabled: false,
    labels,
    ipam_options: { driver: "none" },
  }
}

const updatedSchema = z.object({ driver: z.literal(DRIVER), network_dns_servers: z.array(z.string()).min(1) })

/**
 * Returns the name servers that `podman network update` has written into a network's file without calling a plugin. ovl
 * keeps them in the file, so that the warning about them stays too.
 */
function addedNameServers(text: string | undefined): string[] | undefined {
  return parseJson(updatedSchema, text ?? null)?.network_dns_servers
}

/** A network as Podman keeps it on each host. */
export const PODMAN_FILES: NetworkFiles = {
  runtime: "podman",
  link: "/usr/local/libexec/netavark/ovl",
  directory: "/etc/containers/networks",
  nameOf: (network) => `${network}.json`,
  textOf(network, socket, present) {
    const options = socket === undefined ? {} : { [SOCKET_OPTION]: socket }
    const file = { ...podmanNetwork(network), options, network_dns_servers: addedNameServers(present) }
    return `${JSON.stringify(file, null, 2)}\n`
  },
  problemsOf(network, text) {
    const name = qualifiedName(network)
    const servers = addedNameServers(text)?.join(",")
    return (servers ? ignoredOptions("podmanNetwork", { [DNS_ADD]: servers }, {}) : []).map((ignored) => ({
      ...optionProblem(`network ${name}`, ignored),
      hint: `podman network update --dns-drop ${servers} ${name}`,
    }))
  },
  isOurs(name, text) {
    return name.endsWith(".json") && (parseJsonOrNull(text) as { driver?: unknown } | null)?.driver === DRIVER
  },
}

export const INTEGRATIONS: readonly NetworkFiles[] = [CNI_FILES, PODMAN_FILES]
