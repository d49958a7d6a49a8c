/**
 * Checks values before a request is sent, with the same functions as the daemon. Imported only by commands that have such a
 * value, because of its many imports.
 */
import { OvlError } from "../../base/errors.ts"
import { LABEL_MAX_CHARS, LABELS_MAX, NETWORKS_PER_WORKLOAD_MAX } from "../../base/limits.ts"
import { isRequestedAddress } from "../../model/addresses/ip.ts"
import { parseMac } from "../../model/addresses/mac.ts"
import { checkIfname, checkName, NAME_RULE } from "../../model/name-rule.ts"
import type { NetworkSpec } from "../../model/network.ts"
import { parsePortMapping } from "../../model/port-mapping.ts"
import { parseCpus, parseMemory, parseRestartPolicy } from "../../model/workload-options.ts"
import { validateSubnets } from "../../model/addresses/network-subnets.ts"
import { parseRoute, parseRouters } from "../../model/routes.ts"
import { checkSysctl } from "../../model/sysctls.ts"
import { type ArgumentTable, type OptionTable, splitPair, type ValueFormat } from "../option.ts"
import { checkKey, checkUint64 } from "../kv/checks.ts"
import { usageError } from "../usage-error.ts"

/** A reference to an existing object: its name, an id or the beginning of one, or `<workload>.<network>`. */
const REFERENCE_PATTERN = /^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,126}$/

function checkReference(text: string, what: string): void {
  if (REFERENCE_PATTERN.test(text)) return
  throw new OvlError("name_invalid", `${what} name ${JSON.stringify(text)}: malformed`, {
    kind: "usage",
    hint: NAME_RULE,
  })
}

/** Errors: address_invalid (usage). */
function checkAddress(text: string): void {
  if (isRequestedAddress(text)) return
  const hint = "for example: 10.65.10.2, 10.65.10.2/24 or fd00:65:10::2"
  throw new OvlError("address_invalid", `address ${text}: not an IP address`, { kind: "usage", hint })
}

/** Errors: address_invalid (usage). */
function checkIpv6(text: string): void {
  if (isRequestedAddress(text) && text.includes(":")) return
  const hint = "for example: fd00:65:10::2 or fd00:65:10::2/64"
  throw new OvlError("address_invalid", `address ${text}: not an IPv6 address`, { kind: "usage", hint })
}

/** Formats that are not listed are names: of something new, or a reference to something that exists. */
const CHECKS: Partial<Record<ValueFormat, (text: string) => void>> = {
  lab: (text) => checkName(text, "lab"),
  host: (text) => checkName(text, "host"),
  address: checkAddress,
  ipv6: checkIpv6,
  mac: (text) => void parseMac(text),
  ports: (text) => void parsePortMapping(text),
  ifname: (text) => void checkIfname(text),
  key: checkKey,
  uint64: checkUint64,
  code: () => {},
  "restart policy": (text) => void parseRestartPolicy(text),
  memory: (text) => void parseMemory(text),
  cpus: (text) => void parseCpus(text),
  route: (text) => void parseRoute(text),
  sysctl: (text) => void checkSysctl(...splitPair(text)),
}

function checkValue(format: ValueFormat, text: string): void {
  const check = CHECKS[format]
  if (check) check(text)
  else if (format.startsWith("new ")) checkName(text, format.slice("new ".length))
  else checkReference(text, format)
}

type Values = Readonly<Record<string, unknown>>

/**
 * Checks all values whose declaration has a format. `sources` has the variable or the line of the file that a value comes
 * from, for the message. Errors: those of the checks, all of kind usage.
 */
export function checkValues(
  table: OptionTable | ArgumentTable,
  values: Values,
  sources: Readonly<Record<string, string>> = {},
): void {
  for (const [name, { format }] of Object.entries<{ format?: ValueFormat }>(table)) {
    if (format === undefined) continue
    const value = values[name] ?? []
    for (const text of Array.isArray(value) ? value : [value])
      withSource(sources[name], () => checkValue(format, text as string))
  }
}

/** Names the source in the error, unless it is the command line, where the user sees the value. */
function withSource(source: string | undefined, check: () => void): void {
  try {
    check()
  } catch (thrown) {
    if (!(thrown instanceof OvlError) || source === undefined || source.startsWith("-")) throw thrown
    const { code, message, kind, hint } = thrown
    throw OvlError.received({ code, message: `${source}: ${message}`, kind, hint })
  }
}

/**
 * Checks the options of `network create` in combination. Errors: subnet_invalid, subnets_too_many, subnet_overlap,
 * gateway_invalid, ip_range_invalid, labels_invalid.
 */
export function checkNetwork(spec: NetworkSpec): void {
  checkLabels(spec)
  parseRouters(spec.routers ?? [], validateSubnets(spec)?.subnets ?? [])
}

function checkLabels({ name, labels = {} }: NetworkSpec): void {
  const texts = Object.entries(labels).flat()
  if (Object.hasOwn(labels, "__proto__"))
    throw usageError("labels_invalid", `network ${name}: labels: __proto__ is reserved`, "use another key")
  const tooLong = texts.some((text) => text.length > LABEL_MAX_CHARS)
  if (!tooLong && texts.length / 2 <= LABELS_MAX) return
  const why = tooLong ? `a key or a value is longer than ${LABEL_MAX_CHARS} characters` : `at most ${LABELS_MAX} labels`
  throw usageError("labels_invalid", `network ${name}: labels: ${why}`, "use fewer or shorter labels")
}

/** Checks the networks of one workload. Errors: networks_too_many, network_repeated. */
export function checkNetworks(names: readonly string[]): void {
  if (names.length > NETWORKS_PER_WORKLOAD_MAX)
    throw usageError(
      "networks_too_many",
      `run: ${names.length} networks: the maximum for a workload is ${NETWORKS_PER_WORKLOAD_MAX}`,
      "name fewer networks",
    )
  const seen = new Set<string>()
  for (const name of names) {
    if (seen.has(name.toLowerCase()))
      throw usageError("network_repeated", `run: network ${name} is named twice`, "name each network once")
    seen.add(name.toLowerCase())
  }
}
