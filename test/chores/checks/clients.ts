/** WireGuard clients are listed and connect with their files, and no device has the key of an ended one. */
import type { EndpointView } from "../../../src/model/endpoints/endpoint.ts"
import { becomesTrue } from "../../support/wait.ts"
import { peersOf, WireguardDevice } from "../../support/wireguard-device.ts"
import { type Client, hasQuorum, isOn, isRunning, linkTo, liveWorkloads, type Model, members } from "../model.ts"
import type { Site } from "../site.ts"
import { withoutNames } from "../steps/clients.ts"
import { type Check, differences, type Problem } from "./check.ts"
import { isSettled } from "./services.ts"

const HANDSHAKE_WAIT_MS = 2_000

function listingsAndPeers(site: Site, model: Model): Problem[] {
  const expected = model.clients.map(({ name, host, network, ip }) => `${name} ${host} ${network} ${ip}/24`)
  const line = ({ name, node, network, ip, wireguard }: EndpointView) =>
    wireguard ? `${name} ${node} ${network} ${ip}` : []
  const hosts = members(model).filter((host) => isRunning(host) && host.tenants === null && hasQuorum(model))
  return hosts.flatMap(({ name }) => {
    const node = site.node(name)
    const own = model.clients.filter(({ host }) => host === name)
    const keys = own.map(({ keyedAt }) => site.clientFiles.get(keyedAt)!.publicKey)
    return [
      ...differences("list of clients", name, expected, node.get<EndpointView[]>("endpoints").flatMap(line)),
      ...differences("keys of clients", name, keys, peersOf(node)),
    ]
  })
}

async function connection(site: Site, model: Model, device: WireguardDevice, client: Client): Promise<Problem[]> {
  const { name, host, network, keyedAt } = client
  const { file } = site.clientFiles.get(keyedAt)!
  device.up(withoutNames(file, site.node(host).address))
  const hasHandshake = async () => !/\s0$/.test(device.machine.run("wg show wg0 latest-handshakes").trim())
  if (!(await becomesTrue(hasHandshake, HANDSHAKE_WAIT_MS))) return [{ kind: "client", text: `${name}: no handshake` }]
  if (model.closed.includes(network)) return []
  return liveWorkloads(model)
    .filter((each) => isOn(each, network) && each.links.every(({ lost }) => lost.length === 0))
    .filter((each) => !device.reaches(linkTo(each, network)!.ip!))
    .map((each) => ({ kind: "client", text: `${name} does not reach ${each.name}` }))
}

export const clients: Check = async (site, model) => {
  if (site.clientFiles.size === 0) return []
  const problems = listingsAndPeers(site, model)
  if (model.clients.length === 0 || !isSettled(model)) return problems
  await site.cluster.withVisitor(async (machine, address) => {
    const device = new WireguardDevice(machine, address)
    for (const client of model.clients) problems.push(...(await connection(site, model, device, client)))
  })
  return problems
}
