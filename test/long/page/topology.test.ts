/** The view by workloads and links in Chromium: with labs/ospf.yaml and real BIRD, and with an application. */
import { afterAll, afterEach, beforeAll, describe, expect, setDefaultTimeout, test } from "bun:test"
import { dirname, join } from "node:path"
import type { Page } from "playwright-core"
import type { TraceView } from "../../../src/model/diagnostics/trace.ts"
import { screenshot, startBrowser, type TestBrowser, WIDE } from "../../support/browser.ts"
import { ovlCommand } from "../../support/cluster.ts"
import { TestHost } from "../../support/host.ts"
import { MARKUP, mockLargeCluster } from "../../support/large-cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { PageUser } from "../../support/page-user.ts"
import { becomesTrue } from "../../support/wait.ts"

const TIMEOUT_MS = 240_000
setDefaultTimeout(TIMEOUT_MS)

const SHOP = `name: shop
nodes: { n1: , n2: }
networks:
  front: { subnet: 10.1.0.0/24 }
  back:
    subnet: 10.2.0.0/24
    closed: true
    rules: [{ from: web, to: api, port: 80 }]
    services: { api: { port: 80, select: "label:app=api" } }
workloads:
  web: { node: n1, networks: [front, back] }
  visitor: { node: n2, network: front }
  gateway: { node: n2, network: front, sysctls: { net.ipv4.ip_forward: 1 } }
  api1: { node: n1, network: back, labels: { app: api }, command: "socat TCP-LISTEN:80,fork,reuseaddr SYSTEM:true" }
  api2: { node: n2, network: back, labels: { app: api } }
  db: { node: n2, network: back }
`

describeUnless(
  NOT_ROOT,
  notInstalled("chromium-headless-shell"),
  notInstalled("bird"),
)("the topology", () => {
  let machine: TestHost
  let browser: TestBrowser
  let page: Page
  const sh = (line: string) => machine.sh(line, { timeoutMs: TIMEOUT_MS }).trim()
  const button = (name: string | RegExp) => page.getByRole("button", { name, exact: true })
  const region = (name: string) => page.getByRole("region", { name, exact: true })
  const box = (name: string | RegExp) => region("Workloads and links").getByRole("link", { name })
  const faultsOfLab = () => JSON.parse(sh("ovl lab ls --json"))[0].faults
  const open = async () => {
    page = await browser.open()
    await page.goto(sh("ovl ui"))
    await new PageUser(page).go("Topology")
  }
  /** In light, in dark and on a phone. Nothing makes the page wider than the phone. */
  const look = async (name: string) => {
    await screenshot(page, name)
    await page.emulateMedia({ colorScheme: "dark" })
    await screenshot(page, `${name}-dark`)
    await page.emulateMedia({ colorScheme: "light" })
    await page.setViewportSize({ width: 390, height: 1_400 })
    await page.waitForFunction("document.documentElement.scrollWidth <= 390")
    await page.evaluate("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
    await screenshot(page, `${name}-phone`)
    await page.setViewportSize(WIDE)
  }
  /** The command that the open dialog shows, which is then confirmed. */
  const confirm = async () => {
    const command = await page.locator("dialog .command code").textContent()
    await button(/^Confirm: /).click()
    await page.locator("dialog").waitFor({ state: "detached" })
    return command
  }
  /** Pings until OSPF has found this way. */
  const awaitWay = async (way: string) => {
    let seen = ""
    const takesWay = async () => {
      const answered = page.waitForResponse("**/api/v1/trace")
      await button("Ping").click()
      await answered
      await region("Steps").waitFor()
      seen = (await page.locator(".steps-there button").allTextContents()).join(" ")
      return seen === way
    }
    await becomesTrue(takesWay, 90_000, 500)
    expect(seen).toBe(way)
  }

  beforeAll(async () => {
    machine = await TestHost.start("laptop")
    sh("mount -t tmpfs lib /var/lib")
    machine.env.PATH = `${dirname(ovlCommand()[0]!)}:${machine.env.PATH}`
    browser = await startBrowser(machine)
  })
  afterEach(() => expect(browser.faults.splice(0)).toEqual([]))
  afterAll(async () => {
    await browser?.close()
    await machine?.close()
  })

  describe("of the OSPF lab", () => {
    beforeAll(async () => {
      sh(`ovl lab up -q ${join(import.meta.dir, "../../../labs/ospf.yaml")}`)
      await open()
    })
    afterAll(async () => {
      await page.close()
      sh("ovl lab down")
    })

    test("has one box for each router, and the addresses that they use on each link", async () => {
      await box("r1-r3 r1 10.0.13.1 r3 10.0.13.3").waitFor()
      expect((await page.locator(".part .box").allTextContents()).sort()).toEqual([
        "pc1 10.1.0.10",
        "pc2 10.2.0.10",
        "r1 router on n1",
        "r2 router on n2",
        "r3 router on n3",
      ])
    })

    test("a link is cut, the trace goes round, and the fault is ended", async () => {
      await awaitWay("→ r1 → r2 → pc2")
      await region("Steps")
        .getByText(/^at \d\d:\d\d:\d\d$/)
        .waitFor()
      await box(/^r1-r2/).click()
      await button("Cut r1-r2").click()
      const command = await confirm()
      await box(/^r1-r2.*no carrier$/).waitFor()
      await page.locator(".connection", { hasText: "1 warning" }).waitFor()
      const set = faultsOfLab()
      expect(set).toMatchObject([{ kind: "down", groups: [["r1"], ["r2"]], network: "r1-r2", inForce: true }])
      await page.keyboard.press("Escape")
      await awaitWay("→ r1 → r3 → r2 → pc2")
      expect(await page.locator(".reached b").allTextContents()).toContain("r3")
      await page.evaluate("scrollTo(0, 0)")
      await look("page-topology")

      await region("Faults")
        .getByRole("button", { name: /^End r1 and r2/ })
        .click()
      await confirm()
      expect(faultsOfLab()).toEqual([])
      await awaitWay("→ r1 → r2 → pc2")
      sh(command!)
      expect(faultsOfLab()).toEqual(set)
      await box(/^r1-r2.*no carrier$/).waitFor()
      sh("ovl lab heal")
      await box(/^r1-r2.*no carrier$/).waitFor({ state: "detached" })
    })

    test("a lost packet ends at the fault, whose remedy runs on the machine; the expectations are verified", async () => {
      await awaitWay("→ r1 → r2 → pc2")
      await button("Verify").click()
      await region("Expectations")
        .getByText(/^ok pc1 reaches pc2/)
        .waitFor({ timeout: TIMEOUT_MS })
      sh("ovl lab exec n3 ovl pause r3")
      await region("Expectations").getByText("The lab has changed").waitFor()
      sh("ovl lab exec n3 ovl unpause r3")
      await region("Expectations").getByText("checks passed").waitFor()
      await button("Partition the lab").click()
      await page.getByLabel("One group").fill("r2")
      await page.getByLabel("The other group").fill("pc2, nobody")
      await button(/^Confirm: /).click()
      await page
        .getByRole("alert")
        .getByText(/has no .* nobody/)
        .waitFor()
      await page.getByLabel("The other group").fill("pc2")
      await confirm()
      await region("Faults").getByText("r2 | pc2: partition").waitFor()
      expect(await region("Expectations").locator(".pill").count()).toBe(0)
      await button("Trace: pc1 reaches pc2").click()
      await region("Steps").getByText("pc1 cannot reach pc2").waitFor()
      await screenshot(page, "topology-lost")
      sh((await region("Steps").locator(".note.bad .command code").textContent())!)
      expect(faultsOfLab()).toEqual([])
    })

    test("only an administrator who writes changes the lab, and only by its faults", async () => {
      const post = (token: string, words: string[]) =>
        sh(
          `curl -so /dev/null -w '%{http_code}' -H 'Authorization: Bearer ${token}' --json '${JSON.stringify({ words })}' ${new URL(page.url()).origin}/ui/lab/commands`,
        )
      const tokenOf = (options: string) => sh(`ovl lab exec n1 ovl token create ${options}`)
      sh("ovl lab exec n1 ovl tenant create acme")
      const [admin, reader, tenant] = ["write", "read", "write --tenant acme"].map((each) =>
        tokenOf(`--access ${each}`),
      )
      expect([admin, reader, tenant].map((token) => post(token!, ["heal"]))).toEqual(["200", "403", "403"])
      for (const words of [
        ["down"],
        ["exec", "n1", "true"],
        ["verify", "--junit", "/var/lib/x"],
        ["heal", "--name=other"],
      ])
        expect(post(admin!, words), words.join(" ")).toBe("422")

      const other = await browser.open()
      await other.goto(`${new URL(page.url()).origin}/ui/#topology`)
      await other.getByLabel("Or use a token").fill(reader!)
      await other.keyboard.press("Enter")
      await other.getByRole("heading", { name: "Expectations" }).waitFor()
      expect(await other.getByRole("button", { name: /Cut|Impair|Partition|Verify/ }).count()).toBe(0)
      await other.close()
    })
  })

  describe("of an application", () => {
    beforeAll(async () => {
      sh(`cat > /var/lib/shop.yaml <<'EOF'\n${SHOP}EOF\novl lab up -q /var/lib/shop.yaml`)
      sh("ovl lab exec n1 ovl route add front --to 192.168.77.0/24 --via gateway")
      sh("ovl lab exec n1 ovl attach --network front --wireguard phone")
      await open()
    })

    test("has its service, route, WireGuard client and flows; what fails says so in words", async () => {
      sh(
        "ovl lab exec n1 ovl exec web sh -c 'socat -u TCP:api:80,retry=20 -; socat -u TCP:db:5432,connect-timeout=1 - || true'",
      )
      for (const name of [
        "api service, 1 of 2 ok",
        "api2 fails in api",
        "gateway router on n2",
        "phone WireGuard on n1",
      ])
        await box(name).waitFor()
      for (const text of ["192.168.77.0/24", "80/tcp", "refused 5432/tcp"])
        await region("Workloads and links").getByText(text, { exact: true }).waitFor()
      await page.getByLabel("From").fill("web")
      await page.getByLabel("To", { exact: true }).fill("api")
      await button("Ping").click()
      await page.locator(".reached").getByText("api1").waitFor()
      await page.evaluate("scrollTo(0, 0)")
      await look("topology-application")
    })

    test("a search and a network narrow it, and are in its address", async () => {
      await page.getByLabel("Find a workload").fill("app=api")
      await page.reload()
      await page.getByText("2 workloads, 1 network").waitFor()
      await page.getByLabel("Find a workload").fill("")
      await page.getByLabel("Network", { exact: true }).selectOption("back")
      await page.reload()
      await page.getByText("4 workloads, 1 network").waitFor()
    })

    test("the sentence of a hop fits a network without anti-spoofing and subnet", () => {
      sh("ovl lab exec n1 ovl network create wire --subnet none")
      for (const n of [1, 2]) {
        sh(`ovl lab exec n${n} ovl run -d --name end${n} --network wire`)
        sh(`ovl lab exec n${n} ovl exec end${n} ip addr add 10.9.0.${n}/24 dev eth0`)
      }
      const { hops } = JSON.parse(sh("ovl lab exec n1 ovl trace end1 10.9.0.2 --json")) as TraceView
      expect(hops.find(({ detail }) => detail === "anti-spoofing is off")?.why).toContain("admits any source address")
      expect(hops.find(({ at }) => at === "vxlan1")?.why).toContain("without a row goes to all hosts")
    })

    test("of 5,000 workloads it counts those that are not drawn, and finds each", async () => {
      const list = (noun: string) => JSON.parse(sh(`ovl lab exec n1 ovl ${noun} ls --json`))
      const front = JSON.parse(sh("ovl lab exec n1 ovl network inspect front"))[0]
      await mockLargeCluster(page, list("node")[0], {
        ...front,
        endpoints: front.endpoints.filter(({ name }: { name: string }) => name === "visitor"),
      })
      await page.goto(`${new URL(page.url()).origin}/ui/#topology`)
      await page.reload()
      await page.getByText("Not drawn: 4,760 more workloads").waitFor()
      await box(`app-0${MARKUP}`).waitFor()
      await box("net-19 12 of 250 drawn").waitFor()
      await look("topology-large")
      await page.getByLabel("Find a workload").fill("app-4999")
      await box("app-4999").waitFor()
    })
  })
})
