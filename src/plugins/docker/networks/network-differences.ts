/** Compares a network that a user created in Docker with the cluster's network of that name. Pure. */
import { OvlError } from "../../../base/errors.ts"
import { familyOf } from "../../../model/addresses/ip.ts"
import { hasFamily, validateSubnets } from "../../../model/addresses/network-subnets.ts"
import type { NetworkRecord } from "../../../model/networks/network.ts"
import { commandIn } from "../../../model/tenants/tenant.ts"
import { specOfOptions } from "../../containers/network-options.ts"
import type { DockerNetwork } from "../docker-api.ts"
import { creationOf, isCreatedByDocker, specOf } from "./network-spec.ts"
import { DRIVER_FLAGS } from "../../containers/options/option-table.ts"
import { collectSettings } from "../../../model/networks/setting-values.ts"

/**
 * The labels and options that are not compared: those of Compose and the engine, which vary by version, and
 * `ovl.network`.
 */
const NOT_COMPARED = /^(com\.docker\.compose\.|com\.docker\.network\.enable_ipv[46]$|ovl\.network$)/

/** A network's settings, keyed by their names in a Compose file. */
type Settings = Record<string, unknown>

/**
 * Throws docker_network_conflict if the two networks' settings differ. `chosen` lists the subnets that the user did not
 * type, which match any subnet of their family.
 */
export function checkSameSettings(network: DockerNetwork, chosen: readonly string[], record: NetworkRecord): void {
  const wanted = wantedSettings(network, chosen, record)
  const existing = existingSettings(record, wanted)
  // An option that asks for what `ovl network update` has closed or encrypted meanwhile is no difference.
  const asked = specOfOptions(network.Options ?? {})
  const fulfilled = DRIVER_FLAGS.flatMap(({ field, isClosing, names }) => {
    const isUpdated = isClosing ? record[field] : field === "secure" && record.wasUnencrypted
    return asked[field] && isUpdated ? names.map((name) => `driver_opts ${name}`) : []
  })
  const differences = Object.keys({ ...wanted, ...existing })
    .filter((name) => wanted[name] !== existing[name] && !fulfilled.includes(name))
    .map((name) => `${name} is ${existing[name] ?? "not set"} there, ${wanted[name] ?? "not set"} here`)
  if (differences.length === 0) return
  const inspect = commandIn(record.tenant, `network inspect ${record.name}`)
  const remove = `\`${commandIn(record.tenant, `network rm ${record.name}`)}\`, which removes its rules and routes too`
  throw new OvlError(
    "docker_network_conflict",
    `network ${network.Name} exists in the cluster: ${differences.join("; ")}`,
    {
      hint: `undo the change, or remove the containers of \`${inspect}\` and run ${remove}`,
    },
  )
}

function wantedSettings(network: DockerNetwork, chosen: readonly string[], record: NetworkRecord): Settings {
  const spec = specOf(network, chosen)
  const { subnets = [], ipRange = null } = validateSubnets(spec) ?? {}
  const open = chosen.map(familyOf).filter((family) => !hasFamily(subnets, family))
  const accepted = record.subnets.filter(({ subnet }) => open.includes(familyOf(subnet)))
  const options = network.Options ?? {}
  // The options allow rules from labels only on a network that they create.
  const { labelRules: _labelRules, ...effects } = specOfOptions(options)
  return {
    internal: spec.internal,
    ...addressSettings([...subnets, ...accepted], ipRange),
    ...Object.fromEntries(open.map((family) => [`enable_ipv${family}`, true])),
    ...prefixed("driver_opts", isCreatedByDocker(record) ? options : effects),
    ...prefixed("labels", network.Labels),
  }
}

/**
 * Returns the settings of the cluster's network. A network of `ovl network create` has no Docker options, so the
 * options that the user gave are compared with the fields that they would set.
 */
function existingSettings(record: NetworkRecord, wanted: Settings): Settings {
  const { Options, Labels } = creationOf(record)
  const flags = collectSettings(DRIVER_FLAGS, ({ field, isClosing }) =>
    isClosing ? undefined : Boolean(record[field]),
  )
  const effects = Object.entries(prefixed("driver_opts", { ...record, ...flags }))
  return {
    internal: record.internal,
    ...addressSettings(record.subnets, record.ipRange),
    ...(isCreatedByDocker(record)
      ? prefixed("driver_opts", Options)
      : Object.fromEntries(effects.filter(([name]) => name in wanted))),
    ...prefixed("labels", Labels),
  }
}

function addressSettings(subnets: NetworkRecord["subnets"], ipRange: string | null): Settings {
  const list = (field: "subnet" | "gateway") =>
    subnets
      .map((each) => each[field])
      .sort()
      .join(" and ") || undefined
  return {
    enable_ipv4: hasFamily(subnets, 4),
    enable_ipv6: hasFamily(subnets, 6),
    subnet: list("subnet"),
    gateway: list("gateway"),
    ip_range: ipRange,
  }
}

function prefixed(section: string, values: object | null | undefined): Settings {
  const compared = Object.entries(values ?? {}).filter(([name]) => !NOT_COMPARED.test(name))
  return Object.fromEntries(compared.map(([name, value]) => [`${section} ${name}`, value === "" ? '""' : value]))
}
