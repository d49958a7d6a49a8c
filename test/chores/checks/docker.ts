/** Docker has the model's networks and containers, and no network of ovl on a host that has left. */
import type { DockerHost } from "../../support/docker-host.ts"
import { isStranded } from "../container-life.ts"
import { containersOn, endpointsOf, type Host, hasQuorum, isRemoved, isRunning, type Model } from "../model.ts"
import { serves } from "../tenancy.ts"
import { type Check, differences, type Problem } from "./check.ts"

interface DockerNetwork {
  Id: string
  Name: string
  Driver: string
  Internal: boolean
  IPAM: { Config: { Subnet: string }[] | null }
}

interface DockerContainer {
  Names: string[]
  State: string
  /** The id is empty for a network that a stopped container was connected to. */
  NetworkSettings: { Networks: Record<string, { NetworkID: string }> }
}

function listOf<T>(docker: DockerHost, path: string): T[] {
  const listed = docker.get<T[]>(path)
  if (listed === null) throw new Error(`${docker.node.name}: Docker does not answer ${path}`)
  return listed
}

export const networksIn = (docker: DockerHost) =>
  listOf<DockerNetwork>(docker, "/networks").filter(({ Driver }) => Driver === "ovl")

function networkProblems(model: Model, host: Host, listed: DockerNetwork[]): Problem[] {
  if (host.role !== null && !(isRunning(host) && hasQuorum(model))) return []
  const line = (name: string, subnets: (string | null)[], internal: boolean) =>
    [name, ...subnets, internal && "internal"].filter(Boolean).join(" ")
  const networks =
    host.role === null ? [] : model.networks.filter(({ name, hasGateway }) => hasGateway && serves(host, name))
  return differences(
    "Docker's networks",
    host.name,
    networks.map((each) => line(each.name.replace("@", "."), [each.subnet, each.subnet6], each.internal)),
    listed.map((each) => line(each.Name, each.IPAM.Config?.map(({ Subnet }) => Subnet) ?? [], each.Internal)),
  )
}

function containerProblems(model: Model, host: Host, docker: DockerHost, networks: DockerNetwork[]): Problem[] {
  const containers = containersOn(model, host)
  const open = containers.filter((each) => each.state === "exited" && isStranded(each)).map(({ name }) => name)
  const line = (name: string, state: string, on: string[]) =>
    [name, state, ...(open.includes(name) ? [] : on.sort())].join(" ")
  const expected = containers.map((each) => {
    const links = each.state === "running" ? endpointsOf(each) : each.links
    return line(
      each.name,
      each.state,
      links.map(({ network }) => network.name),
    )
  })
  const found = listOf<DockerContainer>(docker, "/containers/json?all=1").map(({ Names, State, NetworkSettings }) => {
    const on = Object.entries(NetworkSettings.Networks).map(([name, { NetworkID }]) =>
      NetworkID === "" || networks.some(({ Id }) => Id === NetworkID) ? name : `${name} (removed)`,
    )
    return line(Names[0]!.slice(1), State, on)
  })
  return differences("Docker's containers", host.name, expected, found)
}

export const docker: Check = (site, model) =>
  model.hosts
    .filter((host) => host.hasDocker && host.state !== "off" && !isRemoved(host))
    .flatMap((host) => {
      const engine = site.docker(host.name)!
      const networks = networksIn(engine)
      return [...networkProblems(model, host, networks), ...containerProblems(model, host, engine, networks)]
    })
