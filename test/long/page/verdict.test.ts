/** The page is green only while it knows that all is well. */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { dirname } from "node:path"
import type { WorkloadView } from "../../../src/model/workloads/workload.ts"
import { startBrowser, type TestBrowser } from "../../support/browser.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { PageUser } from "../../support/page-user.ts"

setDefaultTimeout(180_000)

describeUnless(NOT_ROOT, notInstalled("chromium-headless-shell"))("the verdict of the page", () => {
  let cluster: TestCluster
  let n1: TestNode
  let n2: TestNode
  let browser: TestBrowser
  let user: PageUser
  const header = (text: string) => user.page.locator(".connection", { hasText: text }).waitFor()
  const headline = (name: string) => user.page.getByRole("heading", { name, exact: true }).waitFor()
  const run = (name: string, command: string) =>
    n2.ovl(["run", "-d", "--network", "red", "--name", name, "--", "sh", "-c", command])
  /** Suspends the node's daemon meanwhile. */
  const whileHung = async (node: TestNode, look: () => Promise<void>) => {
    node.daemon!.signal("SIGSTOP")
    await look().finally(() => node.daemon!.signal("SIGCONT"))
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[n1, n2] = [cluster.node("n1"), cluster.node("n2")]
    n1.ovl("network create red --subnet 10.0.0.0/24")
    run("web", "exec sleep 9999")
    n1.ovl("service create app --network red --port 80 --select web --check none --vip 10.0.0.100")
    browser = await startBrowser(n1.machine)
    user = new PageUser(await browser.open())
    await user.page.goto(n1.ovl("ui --no-open"))
  })
  afterEach(() => expect(browser.faults.splice(0)).toEqual([]))
  afterAll(async () => {
    await browser?.close()
    await cluster?.close()
  })

  test("its own daemon hangs", async () => {
    await headline("All is well")
    await whileHung(n1, async () => {
      await header("reconnecting")
      await headline("reconnecting")
      await user.see(/The daemon does not answer. This is the state of \d\d:/)
    })
    await headline("All is well")
  })

  test("a node that has not failed yet does not report", async () => {
    const silent = { [n2.nodes().find(({ name }) => name === "n2")!.id]: { failure: "no answer in time" } }
    await user.page.route("**/ui/activity", (route) => route.fulfill({ json: silent }))
    await headline("Partly unknown").finally(() => user.page.unrouteAll())
    await headline("All is well")
  })

  test("a paused member does not count as up, is marked in both pictures, and can be continued", async () => {
    n2.ovl("pause web")
    await user.see("is critical: the workload is paused")
    await user.see("0 of 1 serving")
    await user.link("0 of 1 endpoints up").waitFor()
    await user.go("Map")
    await user.button(/^web.*paused/).waitFor()
    await user.go("Topology")
    await user.link("web paused").click()
    const { commands } = await user.ask("Unpause web")
    await user.confirm()
    await header("All is well")
    n2.ovl("pause web")
    n1.machine.sh(`PATH=${dirname(n1.program[0]!)}:$PATH; ${commands[0]}`)
    expect(n2.json<WorkloadView[]>("ps")[0]!.paused).toBe(false)
  })

  test("the topology finds a workload by the address of its service", async () => {
    await user.page.goto("http://127.0.0.1:8500/ui/#topology?search=10.0.0.100")
    await user.link(/^web /).waitFor()
  })

  test("an address that is pasted into the tab restores the ends of a trace", async () => {
    await user.page.goto("http://127.0.0.1:8500/ui/#trace?from=web&to=app")
    await user.see("ovl trace web app")
    await user.page.goto("http://127.0.0.1:8500/ui/#trace?from=web&to=10.0.0.9&port=80")
    await user.see("ovl trace web 10.0.0.9 --port 80")
  })

  test("a workload that a signal has ended has crashed, unless it was stopped; the topology names it", async () => {
    run("stopped", "trap 'exit 1' TERM; sleep 9999 & wait")
    n2.ovl("stop stopped")
    run("killed", "exec sleep 9999")
    n2.ovl("kill killed")
    run("ended", "sleep 1; kill $$")
    await user.go("Overview")
    await user.see("Workload killed has ended with an error")
    await user.see("Workload ended has ended with an error")
    await headline("2 warnings")
    await user.go("Topology")
    await user.link("killed exited (137)").waitFor()
    await user.link("stopped exited (1)").waitFor()
    n2.ovl("rm killed ended stopped")
  })

  test("with several tenants it says which one is well", async () => {
    n1.ovl("tenant create acme")
    await user.go("Overview")
    await headline("All is well in default")
  })

  test("a limited node says what it cannot list, has its own logs, and offers no action that it would refuse", async () => {
    const n3 = await cluster.addNode("n3")
    const token = n1.ovl("token create --limited --tenant acme")
    n1.ovl("network create own --tenant acme")
    await n3.launch(["join", n1.address, "--token", token, "--name", "n3", "--advertise", n3.address])
    n3.ovl([..."run -d --tenant acme --network own --name own -- sh -c".split(" "), "echo here; exec sleep 9999"])
    await browser.close()
    browser = await startBrowser(n3.machine)
    user = new PageUser(await browser.open())
    await user.page.goto("http://127.0.0.1:8500/ui/#overview?open=endpoint:own:own")
    await user.page.getByLabel("Token").fill(n1.ovl("token create --access write --tenant acme"))
    await user.page.keyboard.press("Enter")
    await headline("Partly unknown")
    await user.see("node n3 is limited")
    await user.page.getByRole("region", { name: "Log" }).getByText("here").waitFor()
    expect(await user.act("Stop own")).toBe("")
    for (const screen of ["Services", "Networks", "Rules"]) {
      await user.go(screen)
      expect([screen, await user.page.locator(".action").count()]).toEqual([screen, 0])
    }
  })
})
