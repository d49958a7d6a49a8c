/** Finds the ports of containers on other programs' bridges, and keeps the table that binds them to their addresses. */
import { OvlError } from "../../base/errors.ts"
import type { LinuxError } from "../../linux/errno.ts"
import type { ForeignInterface } from "../../model/kernel/container-ports.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../model/kernel/edge.ts"
import { EGRESS_BRIDGE_NAME, HOST_NAMESPACE, markedId } from "../../model/kernel/dataplane.ts"
import { addr, type Link, link, type NetlinkSocket } from "../../netlink/index.ts"
import type { ContainerPortsDriver } from "../drivers.ts"
import { OwnedTable, removeHostTable, type TableContext } from "../tables/owned-table.ts"
import { BLOCK_TABLE, GATE_TABLES, gateContents } from "./gate.ts"
import { DOCKER_PORT_PREFIX, portContents, PORTS_TABLE, readPorts } from "./table.ts"

const LOOPBACK_INDEX = 1

export function linuxContainerPorts(context: TableContext): ContainerPortsDriver {
  const { namespaces } = context
  const table = new OwnedTable(HOST_NAMESPACE, PORTS_TABLE, { context, refusal })
  return {
    interfacesOf: (netns) => namespaces.with(netns, ({ socket }) => foreignInterfaces(socket, namespaces.host)) ?? [],
    livePorts: () => livePorts(namespaces.host),
    hasUplink: (bridge) => hasUplink(namespaces.host, bridge),
    bridgeOf: (device) => bridgeOf(namespaces.host, link.get(namespaces.host, device)),
    installed: () => (table.matches(null) ? null : table.read(readPorts)),
    ensure: (state) => table.ensure(state && portContents(state)),
    setGate: (netns, boundPorts) =>
      void namespaces.with(netns, ({ socket }) => {
        const contents = boundPorts && gateContents(openIndexes(socket, namespaces.host, boundPorts))
        for (const gate of GATE_TABLES) new OwnedTable(netns, gate, { context, refusal: gateRefusal }).ensure(contents)
        new OwnedTable(netns, BLOCK_TABLE, { context, refusal: gateRefusal }).ensure(null)
      }),
  }
}

/** Removes the table, and returns a line if it existed. */
export function removeContainerPorts(): string[] {
  return removeHostTable(PORTS_TABLE)
}

/** Returns the indexes of a container's veths, except those whose port on another program's bridge is not bound. */
function openIndexes(socket: NetlinkSocket, host: NetlinkSocket, boundPorts: readonly string[]): number[] {
  const isOpen = (one: Link) => {
    const port = portOf(host, one)
    return port === null || port.bridge === EGRESS_BRIDGE_NAME || boundPorts.includes(port.device)
  }
  return link.list(socket).flatMap((one) => (one.kind === "veth" && isOpen(one) ? one.index : []))
}

function foreignInterfaces(socket: NetlinkSocket, host: NetlinkSocket): ForeignInterface[] {
  // A tunnel that the workload has created sends by one of its other interfaces, and is no way out of its own.
  const leadsOut = (one: Link) => one.linkNetnsid !== null || (one.kind === null && one.index !== LOOPBACK_INDEX)
  return link
    .list(socket)
    .filter(leadsOut)
    .flatMap((one) => {
      const port = portOf(host, one)
      // The host's end decides where there is one, because a workload can set any alias on its own end.
      if (port ? port.bridge === EGRESS_BRIDGE_NAME : markedId(one.alias) !== null) return []
      const all = addr.list(socket, { index: one.index }).filter(({ address }) => !address.startsWith("fe80:"))
      const addresses = [4, 6].flatMap((family) => all.find((each) => each.family === family)?.address ?? [])
      return { name: one.name, kind: one.kind, mac: one.mac ?? "", isUp: one.up, addresses, port }
    })
}

function portOf(host: NetlinkSocket, inner: Link): ForeignInterface["port"] {
  const outer = inner.kind === "veth" && inner.link !== null ? link.get(host, inner.link) : null
  if (outer?.kind !== "veth" || outer.link !== inner.index) return null
  const bridge = bridgeOf(host, outer)
  return bridge === null ? null : { device: outer.name, bridge }
}

function bridgeOf(host: NetlinkSocket, port: Link | null): string | null {
  const master = port?.master ? link.get(host, port.master) : null
  return master?.kind === "bridge" ? master.name : null
}

function livePorts(host: NetlinkSocket): string[] {
  const live = link.list(host).filter(({ master, up, noCarrier }) => master && up && !noCarrier)
  return live.map(({ name }) => name).filter((name) => name.startsWith(DOCKER_PORT_PREFIX))
}

function hasUplink(host: NetlinkSocket, bridge: string): boolean {
  // The filter of egress exempts no neighbour on `docker_gwbridge`, which may have hundreds of ports.
  const master = bridge === DOCKER_GATEWAY_BRIDGE ? null : link.indexOf(host, bridge)
  return master !== null && link.list(host, { master }).some(({ kind }) => kind !== "veth")
}

function refusal(cause: LinuxError): OvlError {
  return new OvlError("guard_refused", `table bridge ${PORTS_TABLE.name}: ${cause.message}`, {
    hint: "the kernel needs nf_tables for bridges (CONFIG_NF_TABLES_BRIDGE, module nf_tables)",
    cause,
  })
}

function gateRefusal(cause: LinuxError): OvlError {
  return new OvlError("guard_refused", `table ${GATE_TABLES[0]!.name} in a container: ${cause.message}`, {
    hint: "the kernel needs nf_tables for ARP (CONFIG_NF_TABLES_ARP)",
    cause,
  })
}
