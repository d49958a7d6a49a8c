/** Finds the addresses at which a new host reaches the servers, before anything is installed. */
import { kernelStateFile } from "../../../agent/host/run-dir.ts"
import { chooseVtep, furtherAddresses } from "../../../agent/underlay/choose-vtep.ts"
import { OvlError } from "../../../base/errors.ts"
import { JOIN_SERVERS_MAX } from "../../../base/limits.ts"
import { LinuxKernel } from "../../../kernel/linux-kernel.ts"
import { portsOf } from "../../../transport/address.ts"
import type { JoinRoute, Requests } from "../protocol.ts"
import { type ConnectionAttempt, tryConnection } from "../../../transport/try-connection.ts"

/** Errors: join_failed (unavailable). */
export async function findServers(runDir: string, { advertised, others }: Requests["findServers"]): Promise<JoinRoute> {
  const attempts: ConnectionAttempt[] = []
  for (const addresses of [advertised, others]) {
    attempts.push(...(await Promise.all(addresses.map((each) => tryConnection(each)))))
    const reached = attempts.filter(({ source }) => source).slice(0, JOIN_SERVERS_MAX)
    const source = reached[0]?.source
    if (source === undefined) continue
    const advertise = addresses === advertised && isFurtherAddress(runDir, source) ? source : null
    return { servers: reached.map(({ address }) => address), advertise }
  }
  const ports = `TCP port ${portsOf([...advertised, ...others]).join(" or ")}`
  const failures = attempts.map(({ address, failure }) => `${address} (${failure})`).join(", ")
  throw new OvlError("join_failed", `the host reaches no server on ${ports}: ${failures}`, {
    kind: "unavailable",
    hint: `allow ${ports} from the host to the servers; a server behind NAT needs --public-address`,
  })
}

/** Whether the address is a lasting one that the daemon would not choose, as on a cloud's private network. */
function isFurtherAddress(runDir: string, address: string): boolean {
  const kernel = new LinuxKernel({ stateFile: kernelStateFile(runDir) })
  try {
    const facts = kernel.hostFacts()
    return furtherAddresses(facts, chooseVtep(facts, null, null).address).includes(address)
  } finally {
    kernel.close()
  }
}
