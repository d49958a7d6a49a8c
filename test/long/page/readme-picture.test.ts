/** The scene of the README's picture. With OVL_TEST_SCREENSHOTS=FOLDER the test saves `page-broken.png` of docs/images. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { screenshot, startBrowser } from "../../support/browser.ts"
import { PAGE_HOSTS } from "../../support/cluster-page.ts"
import { withCluster } from "../../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { PageUser } from "../../support/page-user.ts"

setDefaultTimeout(180_000)

describeUnless(NOT_ROOT, notInstalled("chromium-headless-shell"))("the README's picture", () => {
  test("shows the firewall of host-2 as the broken hop between web and db", () =>
    withCluster({ nodes: PAGE_HOSTS }, async (cluster) => {
      const first = cluster.node("host-1")
      const second = cluster.node("host-2")
      first.ovl("network create shop")
      first.ovl("run -d --network shop --name web")
      second.ovl("run -d --network shop --name db")
      second.machine.run("iptables -I INPUT -p udp --dport 4789 -j DROP")
      const browser = await startBrowser(first.machine)
      try {
        const user = new PageUser(await browser.open())
        const { page } = user
        await page.goto(first.ovl("ui --no-open"))
        await user.go("Map")
        await user.go("Packet")
        await page.getByLabel("From", { exact: true }).fill("web")
        await page.getByLabel("To", { exact: true }).fill("db")
        await page.getByRole("button", { name: "Ping", exact: true }).click()
        await user.see("web cannot reach db")
        expect(await page.locator(".hop.broken b").allTextContents()).toEqual(["firewall"])
        // The header changes when the nodes' own probes have noticed the fault too.
        await page.locator(".connection", { hasText: "problem" }).waitFor()
        await screenshot(page, "page-broken")
      } finally {
        await browser.close()
      }
    }))
})
