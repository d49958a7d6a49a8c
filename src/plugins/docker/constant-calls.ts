/** Responses that need no cluster. They suffice for Docker to load the driver and to remove its objects. */
import type { PluginCalls } from "./plugin-socket.ts"

export const ADDRESS_SPACE = "ovl-local"

const nothing = () => ({})

export const CONSTANT_CALLS: PluginCalls = {
  "Plugin.Activate": () => ({ Implements: ["NetworkDriver", "IpamDriver"] }),
  // Global networks need swarm or, in 20.10, a cluster store. ovl creates the network on each host instead.
  "NetworkDriver.GetCapabilities": () => ({ Scope: "local", ConnectivityScope: "global" }),
  "NetworkDriver.EndpointOperInfo": () => ({ Value: {} }),
  "NetworkDriver.ProgramExternalConnectivity": nothing,
  "NetworkDriver.RevokeExternalConnectivity": nothing,
  "NetworkDriver.DiscoverNew": nothing,
  "NetworkDriver.DiscoverDelete": nothing,
  "NetworkDriver.Leave": nothing,
  "NetworkDriver.DeleteEndpoint": nothing,
  "NetworkDriver.DeleteNetwork": nothing,
  "IpamDriver.GetCapabilities": () => ({ RequiresMACAddress: false, RequiresRequestReplay: false }),
  "IpamDriver.GetDefaultAddressSpaces": () => ({
    LocalDefaultAddressSpace: ADDRESS_SPACE,
    GlobalDefaultAddressSpace: "ovl-global",
  }),
  "IpamDriver.ReleaseAddress": nothing,
  "IpamDriver.ReleasePool": nothing,
}
