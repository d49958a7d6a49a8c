/** The definition of a service in a request. Errors: `registration_invalid`. */
import { parseIp } from "../../../model/addresses/ip.ts"
import type { ServiceDefinition } from "../../../model/registry/records.ts"
import { type Fields, fieldsOf, invalid, textOf } from "./fields.ts"

const UINT16_MAX = 65_535
const META_KEY = /^[A-Za-z0-9_-]{1,128}$/
/** The IDs of ovl's own services in the catalog. */
export const OWN_ID_PREFIX = "ovl:"

/** The agent's requests have the name in `Name`, the catalog's in `Service`. */
export function parseService(fields: Fields, nameField: "Name" | "Service"): ServiceDefinition {
  refuseConnect(fields)
  const name = fields.name(nameField)
  if (name === "") throw invalid(`Missing service name: ${nameField} is required`)
  const id = fields.name("ID") || name
  if (id === "consul" || id.startsWith(OWN_ID_PREFIX)) throw invalid(`Invalid service ID "${id}": it is reserved`)
  const address = fields.text("Address")
  if (parseIp(address.replace(/^\[|\]$/g, ""))?.value === 0n) throw invalid(`Invalid service address ${address}`)
  return {
    ID: id,
    Service: name,
    Tags: fields.list("Tags", textOf),
    Address: address,
    Port: fields.integer("Port", UINT16_MAX),
    Meta: parseMeta(fields, "Meta"),
    TaggedAddresses: fields.map("TaggedAddresses", (key, value) => {
      const tagged = fieldsOf(key, value)
      return { Address: tagged.text("Address"), Port: tagged.integer("Port", UINT16_MAX) }
    }),
    // Go's client always sends the catalog weights, as zeros if none are set.
    Weights: parseWeights(nameField === "Name" || fields.isSet("Weights") ? fields.object("Weights") : undefined),
    EnableTagOverride: fields.flag("EnableTagOverride"),
  }
}

export function parseMeta(fields: Fields, name: string): Record<string, string> {
  const meta = fields.map(name, textOf)
  for (const key of Object.keys(meta)) {
    const what = `Invalid ${name} key ${JSON.stringify(key)}`
    if (!META_KEY.test(key)) throw invalid(`${what}: use up to 128 letters, digits, '_' and '-'`)
    if (key.startsWith("consul-")) throw invalid(`${what}: the prefix consul- is reserved`)
  }
  return meta
}

function parseWeights(fields: Fields | undefined): ServiceDefinition["Weights"] {
  if (!fields) return { Passing: 1, Warning: 1 }
  const weights = { Passing: fields.integer("Passing", UINT16_MAX), Warning: fields.integer("Warning", UINT16_MAX) }
  if (weights.Passing < 1) throw invalid("Invalid Weights: Passing must be greater than 0")
  return weights
}

function refuseConnect(fields: Fields): void {
  // An empty `SidecarService` asks for a proxy with the default settings.
  const hasSidecar = fields.object("Connect")?.object("SidecarService") !== undefined
  const used = hasSidecar ? "Connect" : ["Kind", "Proxy", "Connect"].find((name) => fields.isSet(name))
  if (used) throw invalid(`${used} is not supported: there is no service mesh`)
  if (fields.isSet("SocketPath")) throw invalid("SocketPath is not supported: use Address and Port")
  refuseOtherScope(fields)
}

/** The body may name a scope too, as the query may. */
export function refuseOtherScope(fields: Fields): void {
  const other = ["Namespace", "Partition"].find((name) => !["", "default"].includes(fields.text(name)))
  if (other) throw invalid(`${other}s are a Consul Enterprise feature`)
  if (fields.isSet("PeerName")) throw invalid("PeerName is not supported: there are no peers")
}
