/** Creates a container again from the output of `inspect`, with the calls of the programs that do so. */
import type { DockerHost } from "./docker-host.ts"

export interface Attachment {
  IPAddress: string
  GlobalIPv6Address: string
  MacAddress: string
  Aliases: string[] | null
}

export interface Inspected {
  Id: string
  Config: object
  HostConfig: object
  NetworkSettings: { Networks: Record<string, Attachment> }
}

export type Recreator = "portainer" | "watchtower"

export function inspect(host: DockerHost, name: string): Inspected {
  const container = host.get<Inspected>(`/containers/${name}/json`)
  if (container === null) throw new Error(`${host.node.name}: Docker does not show ${name}`)
  return container
}

export function post(host: DockerHost, path: string, body: object): void {
  const options = ["-sS", "--fail-with-body", "--unix-socket", "/run/docker.sock", "--json", JSON.stringify(body)]
  host.node.machine.run(["curl", ...options, `http://docker${path}`])
}

/** Creates a container with the settings of `former`. Both programs connect all but one network afterwards. */
export function createFrom(host: DockerHost, name: string, former: Inspected): void {
  const [first, ...others] = Object.entries(former.NetworkSettings.Networks)
  const NetworkingConfig = { EndpointsConfig: Object.fromEntries([first!]) }
  const HostConfig = { ...former.HostConfig, NetworkMode: first![0] }
  post(host, `/containers/create?name=${name}`, { ...former.Config, HostConfig, NetworkingConfig })
  for (const [network, settings] of others) connectWith(host, name, network, settings)
}

export function connectWith(host: DockerHost, Container: string, network: string, EndpointConfig: Attachment): void {
  post(host, `/networks/${network}/connect`, { Container, EndpointConfig })
}

/** Portainer's first steps (Recreate in api/docker/container.go). Returns what it has read of the container. */
export function setAside(host: DockerHost, name: string): Inspected {
  const former = inspect(host, name)
  host.docker(`stop ${name}`)
  host.docker(`rename ${name} ${name}-old`)
  for (const network of Object.keys(former.NetworkSettings.Networks))
    host.docker(`network disconnect -f ${network} ${name}-old`)
  return former
}

/** Replaces a container. Watchtower removes the predecessor first, and Portainer last. Throws if a step fails. */
export function recreate(host: DockerHost, name: string, program: Recreator): void {
  const former = program === "portainer" ? setAside(host, name) : inspect(host, name)
  if (program === "watchtower") host.docker(`rm -f ${name}`)
  createFrom(host, name, former)
  host.docker(`start ${name}`)
  if (program === "portainer") host.docker(`rm ${name}-old`)
}
