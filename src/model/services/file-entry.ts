/** A service as a file describes it. The keys are the options of `ovl service create`. */
import * as z from "zod"
import { durationMs } from "../../base/duration.ts"
import type { ServiceSpec } from "./service.ts"
import { checkOf, formatServicePort, newSettings, serviceInvalid } from "./settings.ts"

const text = z.string().min(1)
/** A number where it is wrong, as in `interval: 2`, gets the message that has the right form. */
const value = z.union([text, z.int()])
const values = z.union([text, z.int(), z.array(value)])

export const serviceEntrySchema = z.strictObject({
  port: values.describe("One port or a list, each PORT[:TARGET][/udp]"),
  select: text.describe("Members: a name, label:KEY=VALUE, an address or CIDR, or any; default: its name").optional(),
  check: text.describe("tcp, http:/PATH or none; default tcp, or none without a TCP port").optional(),
  interval: value.describe("Time between checks; default 2s").optional(),
  vip: z
    .union([text, z.array(text).max(2)])
    .describe("Its address, or one of each family; default: the last free one")
    .optional(),
  publish: values.describe("Ports of every node, each [ADDR:]HOSTPORT:PORT[/udp]").optional(),
})
export type ServiceEntry = z.infer<typeof serviceEntrySchema>

/** The request with all defaults, so that as an update it also resets what the entry lacks. Errors: those of `newSettings`. */
export function specOfEntry(name: string, network: string, entry: ServiceEntry): ServiceSpec {
  const intervalMs = entry.interval === undefined ? undefined : durationMs(`${entry.interval}`)
  if (intervalMs === null)
    throw serviceInvalid(`service ${name}`, `the interval ${entry.interval} is not a duration`, "write 500ms or 2s")
  const publish = [entry.publish ?? []].flat().map(String)
  const settings = newSettings(name, { ...entry, ports: [entry.port].flat(), intervalMs, publish })
  const [vip, vip6] = [entry.vip ?? []].flat()
  const check = checkOf(settings) ? (settings.check ?? "tcp") : "none"
  const addresses = { ...(vip && { vip }), ...(vip6 && { vip6 }) }
  return { name, network, ...settings, ports: settings.ports.map(formatServicePort), check, publish, ...addresses }
}
