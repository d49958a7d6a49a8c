/** Parses the definition of a service in a request. Errors: `registration_invalid`. */
import { tryOr } from "../../../base/errors.ts"
import { parseIp } from "../../../model/addresses/ip.ts"
import type { ServiceDefinition } from "../../../model/registry/records.ts"
import { type Fields, invalid, readString } from "./fields.ts"

const UINT16_MAX = 65_535
const META_KEY = /^[A-Za-z0-9_-]{1,128}$/
/** The prefix of the IDs that ovl's own services have in the catalog. */
export const OWN_ID_PREFIX = "ovl:"

/** Parses a service. Requests to the agent have its name in `Name`, and requests to the catalog in `Service`. */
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
    Tags: fields.list("Tags", readString),
    Address: address,
    ...parsePorts(fields),
    Meta: parseMeta(fields),
    TaggedAddresses: fields.map("TaggedAddresses", (key, value) => {
      const tagged = fields.child(key, value)
      return { Address: tagged.text("Address"), Port: tagged.integer("Port", UINT16_MAX) }
    }),
    // Go's client always sends `Weights` to the catalog, as zeros if none are set, so zeros count as absent there.
    Weights: parseWeights(nameField === "Name" || fields.isSet("Weights") ? fields.object("Weights") : undefined),
    EnableTagOverride: fields.flag("EnableTagOverride"),
  }
}

/**
 * Parses `Port` and `Ports`. `Port` falls back to the default entry of `Ports`, for clients that know only one port.
 */
function parsePorts(fields: Fields): Pick<ServiceDefinition, "Port" | "Ports"> {
  const given = fields.integer("Port", UINT16_MAX)
  if (!fields.isSet("Ports")) return { Port: given }
  // An invalid `Ports` is ignored rather than refused, and the answer names it among the ignored fields.
  const Ports = tryOr(null, () => namedPorts(fields))
  const Port = given || (Ports?.find(({ Default }) => Default)?.Port ?? 0)
  if (Ports) return { Port, Ports }
  fields.ignore("Ports")
  return { Port }
}

/** Parses `Ports`. Returns null unless each entry has a port and a unique name, and exactly one is the default. */
function namedPorts(fields: Fields): NonNullable<ServiceDefinition["Ports"]> | null {
  const ports = fields.list("Ports", fields.child).map((each) => ({
    Name: each.name("Name"),
    Port: each.integer("Port", UINT16_MAX),
    Default: each.flag("Default"),
  }))
  if (ports.some(({ Name, Port }) => Name === "" || Port === 0)) return null
  if (new Set(ports.map(({ Name }) => Name)).size < ports.length) return null
  return ports.filter(({ Default }) => Default).length === 1 ? ports : null
}

function parseMeta(fields: Fields): Record<string, string> {
  const meta = fields.map("Meta", readString)
  for (const key of Object.keys(meta)) {
    const what = `Invalid Meta key ${JSON.stringify(key)}`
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
  const isTypical = !fields.isSet("Kind") || fields.text("Kind") === "typical"
  const meshFields = [...(isTypical ? [] : ["Kind"]), "Proxy", "Connect"]
  const used = hasSidecar ? "Connect" : meshFields.find((name) => fields.isSet(name))
  if (used) throw invalid(`${used} is not supported: there is no service mesh`)
  if (fields.isSet("SocketPath")) throw invalid("SocketPath is not supported: use Address and Port")
  refuseOtherScope(fields)
}

/** Refuses a body that names a namespace or partition other than `default`, or a peer. */
export function refuseOtherScope(fields: Fields): void {
  const other = ["Namespace", "Partition"].find((name) => !["", "default"].includes(fields.text(name)))
  if (other) throw invalid(`${other}s are a Consul Enterprise feature`)
  if (fields.isSet("PeerName")) throw invalid("PeerName is not supported: there are no peers")
}
