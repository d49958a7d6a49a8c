import { expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { clusterStateOf, endpointRecord, NODE_1, networkRecord, nodeRecord, RED } from "../../overlay/fixture.ts"
import { NetworkConnections, type NetworkConnectionsOptions } from "./network-connections.ts"
import { recordSchema } from "./record.ts"

const red = networkRecord(RED, 256)
const own = endpointRecord(1, RED, NODE_1, "10.65.10.2/24")

function connectionsWith(parts: Pick<NetworkConnectionsOptions, "endpoints" | "networks">, present = [own]) {
  const record = recordSchema.parse({
    id: "1",
    name: own.workload,
    hostname: own.workload,
    command: [],
    env: [],
    cwd: "/",
    networks: [],
    netns: own.netns,
    status: "running",
    process: null,
    exitCode: null,
    foreground: false,
    created: "",
  })
  return new NetworkConnections({
    ...parts,
    hostAttachments: { attach: () => Promise.reject(new Error("no host is a member")) },
    taken: { dismiss: () => false },
    clusterState: clusterStateOf({ nodes: [nodeRecord(NODE_1, "192.168.1.51")], networks: [red], endpoints: present }),
    nodeId: NODE_1,
    workloads: { changeNetworks: (_, change) => change(record) },
    lostAttachments: { dismiss: () => false },
    secureContainers: { release: () => false },
  })
}

test("the workload's networks are updated even if its egress could not be moved", async () => {
  const calls: string[] = []
  const connections = connectionsWith({
    endpoints: {
      connect: () => Promise.reject(new Error("not asked for")),
      disconnect: () => Promise.reject(new OvlError("no_server", "no server answers")),
    },
    networks: {
      accept: async () => false,
      forget: (_, network) => calls.push(`forget ${network}`) > 0,
      describe: () => void calls.push("describe"),
      requireSavable: () => {},
    },
  })
  const outcome = await connections.disconnect(red, own.workload).catch((error: OvlError) => error.code)
  expect(outcome).toBe("no_server")
  expect(calls).toEqual([`forget ${red.name}`, "describe"])
})

test("a connect is taken back if the disk has filled up before the workload is saved", async () => {
  const calls: string[] = []
  const endpoints = {
    connect: async () => {
      calls.push("connect")
      return own
    },
    disconnect: async () => void calls.push("disconnect"),
  }
  const failing = (call: string) => () => {
    calls.push(call)
    throw new OvlError("disk_full", "no space left on the device")
  }
  const networks = {
    accept: async () => false,
    requireSavable: () => {},
    forget: failing("forget"),
    describe: failing("describe"),
  }
  const connections = connectionsWith({ endpoints, networks }, [])
  const connected = connections.connect(red, { workload: own.workload }, () => {})
  expect(await connected.catch((error: OvlError) => error.code)).toBe("disk_full")
  expect(calls).toEqual(["connect", "describe", "forget", "disconnect", "describe"])
})
