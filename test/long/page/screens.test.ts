/**
 * Every screen of the page, with a small cluster and a large one: light, dark and on a phone. With
 * OVL_TEST_SCREENSHOTS=FOLDER it saves their pictures.
 */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import axe from "axe-core"
import { screenshot, startBrowser, type TestBrowser, WIDE } from "../../support/browser.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { MARKUP, mockLargeCluster } from "../../support/large-cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { PageUser } from "../../support/page-user.ts"
import { register, startShop } from "../../support/shop.ts"

setDefaultTimeout(400_000)

const LOOKS = [
  { name: "light", colorScheme: "light", viewport: WIDE },
  { name: "dark", colorScheme: "dark", viewport: WIDE },
  { name: "phone", colorScheme: "light", viewport: { width: 390, height: 800 } },
] as const

const DETAILS = ["service:shop:web", "registry:mailer", "endpoint:shop:web-2", "host:n2", "network:shop"]

describeUnless(
  NOT_ROOT,
  notInstalled("chromium-headless-shell"),
  notInstalled("busybox"),
)("the screens", () => {
  let cluster: TestCluster
  let n1: TestNode
  let browser: TestBrowser
  let user: PageUser
  const open = (hash: string) => user.page.goto(`http://127.0.0.1:8500/ui/#${hash}`)
  const cells = (column: number) => user.page.locator(`tbody td:nth-child(${column})`).allTextContents()

  /** The serious faults that axe-core finds in what is shown, and a width beyond the display's, in each look. */
  async function faultsOf(title: string, looks: readonly (typeof LOOKS)[number][] = LOOKS): Promise<string[]> {
    const { page } = user
    const faults: string[] = []
    await page.getByText("Loading").first().waitFor({ state: "detached" })
    if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source)
    for (const { name, colorScheme, viewport } of looks) {
      await page.emulateMedia({ colorScheme })
      await page.setViewportSize(viewport)
      const { violations } = await page.evaluate<axe.AxeResults>("axe.run({ resultTypes: ['violations'] })")
      const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical")
      faults.push(
        ...serious.map(({ id, nodes }) => `${title}, ${name}: ${id}: ${nodes[0]!.html} ${nodes[0]!.failureSummary}`),
      )
      const width = await page.evaluate(() => document.documentElement.scrollWidth)
      if (width > viewport.width) faults.push(`${title}, ${name}: ${width} px wide`)
      await screenshot(page, `${title}-${name}`)
    }
    await page.setViewportSize(WIDE)
    return faults
  }

  async function faultsOfScreens(size: string): Promise<string[]> {
    const faults: string[] = []
    for (const screen of await user.screens()) {
      await user.go(screen)
      faults.push(...(await faultsOf(`${size}-${screen}`)))
    }
    return faults
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    n1 = cluster.node("n1")
    startShop(cluster)
    register(n1, "mailer", "mailer-1", "critical")
    for (const line of [
      "network update shop --closed",
      "network create office --secure",
      "rule add shop --from front --to web --port 80",
      "route add shop --to 192.168.7.0/24 --via vpn",
      "tenant create acme --max-networks 3",
      "kv put app/port 80",
    ])
      n1.ovl(line)
    for (const target of ["web", "web-2:8081"]) cluster.node("n2").try(`exec front -- curl -s -m 1 ${target}`)
    browser = await startBrowser(n1.machine)
    user = new PageUser(await browser.open())
  })
  afterEach(() => expect(browser.faults.splice(0)).toEqual([]))
  afterAll(async () => {
    await browser?.close()
    await cluster?.close()
  })

  test("a shared address asks for a login, and then shows its view", async () => {
    await open("endpoints?q=web&sort=-name")
    await user.see("Or use a token")
    expect(await faultsOf("login")).toEqual([])
    await user.page.goto(n1.ovl("ui --no-open"))
    await user.see("2 of 3 endpoints")
    expect(await cells(1)).toEqual(["web-2", "web-1"])
    await open("manage")
    await user.button("Create a network").waitFor()
  })

  test("axe-core finds no serious fault on any screen, in details or in a dialog, and all fit a phone", async () => {
    await user.see("1 service down")
    const faults = await faultsOfScreens("small")
    for (const object of DETAILS) {
      await open(`services?open=${object}`)
      await user.page.locator("#details h2", { hasText: object.split(":").at(-1)! }).waitFor()
      faults.push(...(await faultsOf(object.split(":")[0]!)))
    }
    await user.go("Tokens")
    await user.ask("Create a token")
    await user.page.locator("dialog [type=submit]:not([aria-disabled])").waitFor()
    faults.push(...(await faultsOf("dialog")))
    await user.cancel()
    expect(faults).toEqual([])
  })

  test("5,000 endpoints are counted, sorted, filtered and paged, in a document of a bounded size", async () => {
    const { page } = user
    await mockLargeCluster(page, n1.nodes()[0]!, n1.network("shop"))
    await user.go("Endpoints")
    await page.reload()
    await user.see("Rows 1 to 50 of 5,000")
    expect(await page.locator("*").count()).toBeLessThan(2_500)
    expect([(await cells(1))[0], await page.locator("img").count()]).toEqual([`app-0${MARKUP}`, 0])
    await user.button("Address").click()
    await user.button("Address").click()
    await page.locator("[aria-sort=descending]").waitFor()
    expect((await cells(3)).slice(0, 2)).toEqual(["10.65.19.251", "10.65.19.250"])
    await page.getByLabel("Filter by network").selectOption("net-7")
    await user.see("250 of 5,000 endpoints")
    const seen = await cells(1)
    for (let first = 51; first < 250; first += 50) {
      await user.button("Next").click()
      await user.see(`Rows ${first} to`)
      seen.push(...(await cells(1)))
    }
    expect(new Set(seen).size).toBe(250)
    await page.getByRole("searchbox").fill("10.65.7.20 host-103")
    await user.see("1 of 5,000 endpoints")
    await user.go("Map")
    await user.see("Not drawn: 12 networks with 3,000 endpoints.")
  })

  test("so it is with 200 hosts and 5,000 endpoints", async () => {
    expect(await faultsOfScreens("large")).toEqual([])
  })
})
