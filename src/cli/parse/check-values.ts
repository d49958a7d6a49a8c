/** Checks values before a request is sent, with the same functions as the daemon. */
import { OvlError } from "../../base/errors.ts"
import { checkIfname, checkName, checkTenantName, NAME_RULE } from "../../model/name-rule.ts"
import { type ArgumentTable, type OptionTable, splitPair, type ValueFormat } from "../option.ts"

/** A reference to an existing object: its name, an id or the beginning of one, or `<workload>.<network>`. */
const REFERENCE_PATTERN = /^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,126}$/

function checkReference(text: string, what: string): void {
  if (REFERENCE_PATTERN.test(text)) return
  throw new OvlError("name_invalid", `${what} name ${JSON.stringify(text)}: malformed`, { hint: NAME_RULE })
}

function checkQuota(text: string): void {
  if (/^(\d{1,9}|none)$/.test(text)) return
  throw new OvlError("option_value_invalid", `${JSON.stringify(text)} is not a quota`, {
    hint: "give a whole number, or none",
  })
}

async function checkSizeQuota(text: string): Promise<void> {
  const { parseSize } = await import("../../model/workloads/workload-options.ts")
  if (text === "none" || Number.isSafeInteger(parseSize(text))) return
  throw new OvlError("option_value_invalid", `${JSON.stringify(text)} is not a quota`, {
    hint: "give a size such as 512k or 10m, or none",
  })
}

/**
 * The check for each value format. Each parser is imported when a value needs it. Formats that are not listed are
 * names: of something new, or a reference to something that exists.
 */
const CHECKS: Partial<Record<ValueFormat, (text: string) => unknown>> = {
  lab: (text) => checkName(text, "lab"),
  host: (text) => checkName(text, "host"),
  "lab workload": (text) => checkName(text, "workload"),
  "link end": (text) => /^[0-9a-f]{64}$/.test(text) || checkName(text.replace(/^network:/, ""), "host"),
  ifname: checkIfname,
  "new tenant": checkTenantName,
  quota: checkQuota,
  "size quota": checkSizeQuota,
  code: () => {},
  token: async (text) => checkReference((await import("../../model/nodes/tokens.ts")).tokenIdOf(text), "token"),
  address: async (text) => (await import("./check-addresses.ts")).checkAddress(text),
  ipv6: async (text) => (await import("./check-addresses.ts")).checkIpv6(text),
  source: async (text) => (await import("../../model/ports/sources.ts")).parseSource(text),
  mac: async (text) => (await import("../../model/addresses/mac.ts")).parseMac(text),
  // Each command checks its ports itself, with its own ranges and protocols.
  port: () => {},
  "tcp port": () => {},
  "service port": () => {},
  "port mapping": async (text) => (await import("../../model/ports/port-mapping.ts")).parsePortMapping(text),
  key: async (text) => (await import("../kv/checks.ts")).checkKey(text),
  uint64: async (text) => (await import("../kv/checks.ts")).checkUint64(text),
  "restart policy": async (text) =>
    (await import("../../model/workloads/workload-options.ts")).parseRestartPolicy(text),
  signal: async (text) => (await import("../../model/workloads/signals.ts")).parseSignal(text),
  memory: async (text) => (await import("../../model/workloads/workload-options.ts")).parseMemory(text),
  cpus: async (text) => (await import("../../model/workloads/workload-options.ts")).parseCpus(text),
  "workload route": async (text) => (await import("../../model/routing/router-routes.ts")).parseRoute(text),
  sysctl: async (text) => (await import("../../model/workloads/sysctls.ts")).checkSysctl(...splitPair(text)),
}

async function checkValue(format: ValueFormat, text: string): Promise<void> {
  const check = CHECKS[format]
  if (check) await check(text)
  else if (format.startsWith("new ")) checkName(text, format.slice("new ".length))
  else checkReference(text, format)
}

type Values = Readonly<Record<string, unknown>>

/**
 * Checks all values whose declaration has a format. `sources` has the variable or the line of the file that a value comes
 * from, for the message. Errors: those of the checks, all of kind usage.
 */
export async function checkValues(
  table: OptionTable | ArgumentTable,
  values: Values,
  sources: Readonly<Record<string, string>> = {},
): Promise<void> {
  for (const [name, { format }] of Object.entries<{ format?: ValueFormat }>(table)) {
    if (format === undefined) continue
    const value = values[name] ?? []
    for (const text of Array.isArray(value) ? value : [value])
      await withSource(sources[name], checkValue(format, text as string))
  }
}

/** Names the source in the error, unless it is the command line, where the user sees the value. */
async function withSource(source: string | undefined, check: Promise<void>): Promise<void> {
  try {
    await check
  } catch (thrown) {
    if (!(thrown instanceof OvlError) || source === undefined || source.startsWith("-")) throw thrown
    throw thrown.reworded({ message: `${source}: ${thrown.message}` })
  }
}
