/** A node whose daemon is dead, and whose kernel still forwards, loses endpoints to other nodes. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { answers, arrives, untilFailed } from "../support/takeover.ts"
import { until } from "../support/wait.ts"

describeAsRoot("a takeover", () => {
  let cluster: TestCluster
  let hub: TestNode
  let old: TestNode
  let next: TestNode

  const hasFilter = ({ machine }: TestNode) => machine.run("nft list ruleset").includes("taken-over")
  const warnings = () => old.status().problems.filter(({ code }) => code === "endpoint_taken_over")
  const webArrives = (address: string) => arrives([old, "web"], "other", [hub, "peer"], address)

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["hub", "old", "next"] })
    ;[hub, old, next] = cluster.nodes as [TestNode, TestNode, TestNode]
    hub.ovl("network create red --subnet 10.1.0.0/24 --multicast")
    hub.ovl("network create vault --subnet 10.2.0.0/24 --secure")
    hub.ovl("network create loose --subnet 10.3.0.0/24 --allow-spoof --multicast")
    hub.ovl("run -d --network red,vault,loose --name peer")
    old.ovl("run -d --network red,vault --name web --restart always -p 8080:80")
    old.ovl("run -d --network red,vault --name other")
    old.ovl("run -d --network red --name db --restart always")
    old.ovl("run -d --network loose --name bridge")
  })
  afterAll(() => cluster.close())

  test("needs a failed node, and both name and address", async () => {
    expect(next.try("run -d --network red --name web --ip 10.1.0.3").status).toBe(4)
    expect(next.try("endpoint rm web").stderr).toContain("its node old has not failed")
    await old.stop("SIGKILL")
    await untilFailed(hub, old)
    for (const half of ["--name web", "--ip 10.1.0.3"])
      expect(next.try(`run -d --network red ${half}`).stderr).toMatch(/--name web and --ip 10.1.0.3.*endpoint rm web/)
    expect(next.try("run -d --network vault --name web").stderr).toContain("--ip 10.2.0.3,")
    expect(next.try("run -d --network vault --name db").stderr).toContain("has failed: free its endpoint")
    expect([await webArrives("10.1.0.2"), await webArrives("10.2.0.2"), hasFilter(hub)]).toEqual([true, true, false])
  })

  test("stops the former owner's frames for the endpoint, and no others", async () => {
    next.ovl("run -d --network red,vault --name web --ip 10.1.0.3")
    expect([await webArrives("10.1.0.2"), await webArrives("10.2.0.2")]).toEqual([false, false])
    for (const address of ["10.1.0.3", "10.2.0.3"]) await until(() => answers([hub, "peer"], address))
    expect(hub.ovl("events --type endpoint_taken")).toContain("web (10.1.0.3) on network red taken from")
    expect(hub.daemon!.stderr).toContain("endpoint takeover")
    hub.machine.sh("nft list table inet ovl | nft --check -f -")
  })

  test("by `endpoint rm` frees name and address", async () => {
    expect(next.try("endpoint rm db --network vault").status).toBe(3)
    next.daemon!.signal("SIGSTOP")
    const removal = hub.try("endpoint rm db")
    next.daemon!.signal("SIGCONT")
    expect([removal.status, removal.stdout.trim()]).toEqual([0, "db"])
    expect(hub.ovl("events --type nodes_lagging")).toContain("endpoint db is not programmed yet on next")
    expect(await arrives([old, "db"], "other", [hub, "peer"], "10.1.0.2")).toBe(false)
  })

  test("of the node's last endpoint on a network with --allow-spoof stops frames from any MAC", () => {
    old.machine.sh(`ip netns exec ovl-bridge sh -ec 'ip link add guest link eth0 type macvlan; ip link set guest up'`)
    const isSeen = (last: number) => {
      old.machine.sh(`ip -n ovl-bridge address replace 10.3.0.${last}/32 dev guest`)
      old.machine.try(`ip netns exec ovl-bridge ping -c1 -W0.3 -I guest 10.3.0.2`)
      old.machine.run("ip -n ovl-bridge address flush dev guest")
      return hub.machine.run("ip -n ovl-peer neighbour").includes(`10.3.0.${last} `)
    }
    expect(isSeen(77)).toBe(true)
    next.ovl("endpoint rm bridge")
    expect(isSeen(78)).toBe(false)
  })

  test("ends when the former owner has disconnected the workloads, which a reboot does not bring back", async () => {
    await old.resume()
    await until(() => !hasFilter(hub) && !hasFilter(next))
    expect(old.exec("web", "ip -o link")).not.toContain("eth")
    expect(old.ovl("ps")).not.toMatch(/web +red/)
    old.ovl("rm --force bridge")
    await cluster.powerOff(old)
    await cluster.powerOn(old)
    await old.resume()
    old.ovl("run -d --network red --name later")
    const names = hub.network("red").endpoints.map(({ name, node }) => `${name} ${node}`)
    expect(names.filter((each) => /^(web|db) /.test(each))).toEqual(["web next"])
    expect(warnings()).toHaveLength(3)
  })

  test("is a warning there until the user acts", () => {
    old.ovl("network disconnect vault web")
    expect(warnings()).toHaveLength(2)
    old.ovl("rm --force web")
    old.ovl("network connect red db")
    expect(warnings()).toEqual([])
  })
})
