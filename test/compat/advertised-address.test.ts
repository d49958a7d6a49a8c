/** The address of a node without `--advertise`, also in a cluster from a release that chose another one. */
import { expect } from "bun:test"
import { ovlCommand, type TestNode, withCluster } from "../support/cluster.ts"
import { isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"
import { addPrivateNetwork, PRIVATE_ADDRESSES, problemCodes } from "../support/private-network.ts"
import { unattendedHosts, untilReady } from "../support/unattended.ts"
import { until } from "../support/wait.ts"
import { releasedProgram } from "./released.ts"

const [FIRST, SECOND] = PRIVATE_ADDRESSES
const released = isRoot ? releasedProgram("0.5.0") : { missing: NOT_ROOT }
const before = "path" in released ? [released.path] : []
const test = testUnless("missing" in released ? released.missing : null)

function withPrivateNetwork(use: Parameters<typeof withCluster<void>>[1]): Promise<void> {
  return withCluster({ nodes: ["n1", "n2"], start: false }, (cluster) => {
    addPrivateNetwork(cluster.node("n1"), cluster.node("n2"))
    return use(cluster)
  })
}

const serve = (node: TestNode) => node.launch(["serve", "--name", "n1", "--advertise", FIRST])
const join = (node: TestNode, server: TestNode) =>
  node.launch(["join", FIRST, "--name", "n2", "--token", server.ovl("token create")])

test("a node that joins an upgraded cluster of 0.5.0 takes the address of its route", () =>
  withPrivateNetwork(async ({ nodes }) => {
    const [one, two] = nodes as [TestNode, TestNode]
    one.program = before
    await serve(one)
    await one.stop()
    one.program = ovlCommand()
    await serve(one)
    await join(two, one)
    expect(two.status().node.address).toBe(SECOND)
  }))

test("a node that has joined with 0.5.0 keeps the default route's address, and warns until it follows the hint", () =>
  withPrivateNetwork(async ({ nodes }) => {
    const [one, two] = nodes as [TestNode, TestNode]
    for (const node of nodes) node.program = before
    await serve(one)
    await join(two, one)
    for (const node of [two, one]) await node.stop()
    for (const node of nodes) node.program = ovlCommand()
    await serve(one)
    await two.launch(["join"])
    expect(two.status().node.address).toBe(two.address)
    await until(() => problemCodes(two).includes("address_off_route"), "the warning")
    const { hint } = two.status().problems.find(({ code }) => code === "address_off_route")!
    expect(hint).toStartWith(`restart the daemon with --advertise ${SECOND}`)
    await two.launch(["join", "--advertise", SECOND])
    await until(() => two.status().node.address === SECOND, "the node has moved")
    expect(problemCodes(two)).not.toContain("address_off_route")
  }))

test("in a new cluster, a server that starts unattended takes the address of its route", () =>
  withPrivateNetwork(async (cluster) => {
    const [one, two] = cluster.nodes as [TestNode, TestNode]
    one.machine.env.OVL_ADVERTISE = FIRST
    const { start } = unattendedHosts(cluster, [FIRST, SECOND])
    await Promise.all([start(one), start(two)])
    await untilReady(one, two)
    await until(() => one.nodes().every(({ voter }) => voter), "both servers vote")
    expect(one.nodes().map(({ address }) => address)).toEqual([FIRST, SECOND])
  }))
