/** How long `ovl trace` takes, and the page in Chromium. */
import type { Page } from "playwright-core"
import { startBrowser } from "../../test/support/browser.ts"
import type { TestNode } from "../../test/support/cluster.ts"
import { ENDPOINTS_PER_NETWORK, HOSTS, mockLargeCluster, NETWORKS } from "../../test/support/large-cluster.ts"
import type { Benchmark, Row } from "../benchmark.ts"
import { grouped } from "../figures.ts"
import { clientOf } from "../nodes.ts"
import { medianRow } from "../rows.ts"
import { timed, timeEach } from "../../test/support/statistics.ts"
import { withTwoHosts } from "./two-hosts.ts"

const ROUNDS = 5

async function traceRows(one: TestNode, two: TestNode): Promise<Row[]> {
  const whole = await timeEach(ROUNDS, () => one.ovl("trace web db"))
  two.machine.run("iptables -I INPUT -p udp --dport 4789 -j DROP")
  // No break takes longer than one that needs a second run.
  const broken = await timeEach(3, () => {
    const { stderr } = one.try("trace web db")
    if (!stderr.includes("chain INPUT")) throw new Error(`the rule was not named: ${stderr}`)
  })
  return [
    medianRow("`ovl trace` to another host", "ms", whole),
    medianRow("`ovl trace` names the rule that drops VXLAN on the other host", "ms", broken),
  ]
}

/** From the start of the navigation, login included, to the frame after the one that has the hosts. */
async function firstPictureMs(page: Page, node: TestNode): Promise<number[]> {
  const times: number[] = []
  for (let round = 0; round < ROUNDS; round++) {
    await page.goto("about:blank")
    const { http, code } = await clientOf(node).createPageLogin()
    await page.goto(`${http}/ui/#login=${code}&map`, { waitUntil: "commit" })
    times.push(await drawnAt(page, ".host, .tile", 1))
  }
  return times
}

function drawnAt(page: Page, selector: string, count: number): Promise<number> {
  return page.evaluate(
    async (wanted) => {
      const frame = () => new Promise(requestAnimationFrame)
      while (document.querySelectorAll(wanted.selector).length < wanted.count) {
        if (performance.now() > 60_000) throw new Error(`${wanted.selector} is not drawn`)
        await frame()
      }
      await frame()
      return performance.now()
    },
    { selector, count },
  )
}

/** Each from the change of the address to the frame after the one that shows it. */
async function tableRows(page: Page): Promise<Row[]> {
  const steps = {
    "the table of these endpoints is opened": "#endpoints",
    "it is sorted by address": "#endpoints?sort=-address",
    "it is searched": "#endpoints?sort=-address&q=10.65.7.",
  }
  const times = new Map(Object.keys(steps).map((what) => [what, [] as number[]]))
  const show = (hash: string) =>
    page.evaluate(async (wanted) => {
      const start = performance.now()
      const main = () => document.querySelector("tbody")?.textContent
      const before = main()
      location.hash = wanted
      while (main() === before) await new Promise(requestAnimationFrame)
      await new Promise(requestAnimationFrame)
      return performance.now() - start
    }, hash)
  for (let round = 0; round < ROUNDS; round++) {
    for (const [what, hash] of Object.entries(steps)) times.get(what)!.push(await show(hash))
    await show("#lesson")
  }
  return [...times].map(([what, each]) => medianRow(what, "ms", each))
}

async function pageRows(one: TestNode, two: TestNode): Promise<Row[]> {
  const browser = await startBrowser(one.machine)
  try {
    const page = await browser.open()
    const small = await firstPictureMs(page, one)
    const changes = await timeEach(ROUNDS, async (round) => {
      await clientOf(two).run({ networks: ["red"], name: `new${round}`, detach: true })
      await drawnAt(page, ".endpoint", 3 + round)
    })
    const repair = await timed(() => {
      two.machine.run(`ip -n ${two.hidden("red")} link set vxlan1 down`)
      return drawnAt(page, ".host.ok", 1)
    })
    await mockLargeCluster(page, one.nodes()[0]!, one.network("red"))
    const size = (file: string) =>
      Number(one.machine.run(`curl -sfo /dev/null --compressed -w %{size_download} 127.0.0.1:8500/ui/${file}`))
    const large = `${HOSTS} hosts and ${grouped(NETWORKS * ENDPOINTS_PER_NETWORK)} endpoints`
    const bytes = size("") + size("page.js") + size("page.css")
    return [
      medianRow("first picture of the web page in Chromium, two hosts", "ms", small),
      medianRow(`the same with ${large}, whose lists are mocked`, "ms", await firstPictureMs(page, one)),
      ...(await tableRows(page)),
      medianRow("a workload on another host is started and drawn", "ms", changes),
      { what: "a device on another host is damaged, and its repair drawn, once", unit: "ms", ovl: repair },
      { what: "the page's files, compressed", unit: "kB", ovl: bytes / 1_000 },
    ]
  } finally {
    await browser.close()
  }
}

export const trace: Benchmark = {
  name: "trace",
  summary: "a trace between two hosts, whole and broken",
  run: () => withTwoHosts(traceRows),
}

export const page: Benchmark = {
  name: "page",
  summary: "the page's first picture, its updates and its size",
  run: () => withTwoHosts(pageRows),
}
