/** Commands and the page through HAProxy, which ends TLS and closes idle connections. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { startBrowser } from "../../support/browser.ts"
import { ovlCommand, TestCluster, type TestNode } from "../../support/cluster.ts"
import { words } from "../../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled, testUnless } from "../../support/needs.ts"
import { PageUser } from "../../support/page-user.ts"
import { outlast, until } from "../../support/wait.ts"

setDefaultTimeout(120_000)

const IDLE_S = 5
const CURL_PARTIAL_FILE = 18
const DAEMON = { extra: ["--http-auth", "required"] }
const PROXY = "https://ovl.localhost"
/** Below a path, and with the daemon's address as Host, as nginx sends it by default. */
const REWRITING_PROXY = `${PROXY}:8443/ovl`

const configOf = (pem: string) => `global
  maxconn 100
defaults
  mode http
  timeout connect 5s
  timeout client ${IDLE_S}s
  timeout server ${IDLE_S}s
listen plain
  bind :443 ssl crt ${pem}
  server ovl 127.0.0.1:8500
listen rewriting
  bind :8443 ssl crt ${pem} alpn h2,http/1.1
  http-request deny unless { path_beg /ovl/ }
  http-request replace-path /ovl(/.*) \\1
  http-request set-header Host 127.0.0.1:8500
  server ovl 127.0.0.1:8500
`

describeUnless(NOT_ROOT, notInstalled("haproxy", "openssl"))("behind a proxy", () => {
  let cluster: TestCluster
  let node: TestNode
  let token: string
  let authority: string

  const remote = (line: string, as = token) => [
    ...ovlCommand(),
    ...words(`--api-url https://127.0.0.1 --api-ca ${authority} --api-token ${as} ${line}`),
  ]
  const start = (line: string) => node.machine.start(remote(line))
  /** Says a line for SIGTERM, and goes on. */
  const runStubborn = (on: TestNode, name: string) =>
    on.ovl([
      ...words(`run -d --tenant acme --network red --name ${name} -- sh -c`),
      'trap "echo term" TERM; echo up; while :; do sleep 1; done',
    ])

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"], serve: DAEMON.extra })
    node = cluster.node("n1")
    node.ovl("tenant create acme")
    node.ovl("network create red --tenant acme --flows")
    token = node.ovl("token create --access write --tenant acme")
    authority = join(cluster.scratch, "proxy.crt")
    const pem = join(cluster.scratch, "proxy.pem")
    const config = join(cluster.scratch, "haproxy.cfg")
    const key = `-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout ${pem}`
    const names = "-subj /CN=proxy -addext subjectAltName=IP:127.0.0.1"
    node.machine.sh(`openssl req -x509 -days 2 ${key} ${names} -out ${authority}; cat ${authority} >> ${pem}`)
    writeFileSync(config, configOf(pem))
    node.machine.start(`haproxy -db -f ${config}`)
    await until(() => node.machine.try(remote("network ls")).status === 0, "the proxy forwards")
  })
  afterAll(() => cluster.close())

  test("commands that follow or wait outlast the idle timeout, which ends a plain request", async () => {
    runStubborn(node, "near")
    runStubborn(cluster.node("n2"), "far")
    node.ovl("run -d --tenant acme --network red --name quiet")
    const followers = {
      watch: start("kv watch tenants/acme/a"),
      near: start("logs -f near"),
      far: start("logs -f far"),
      events: start("events -f --type network_created"),
      flows: start("flows red -f"),
      capture: start("capture quiet udp"),
      wait: start("wait --for network=late --timeout 2m"),
    }
    const ping = start(`ping near far --count 2 --interval ${2 * IDLE_S}s`)
    const plain = node.machine.start([
      ...words(`curl -s --noproxy * --cacert ${authority} --oauth2-bearer ${token}`),
      "https://127.0.0.1/api/v1/workloads/near/logs?follow",
    ])
    expect(await ping.ended).toMatchObject({ status: 0 })
    expect(await plain.ended).toMatchObject({ status: CURL_PARTIAL_FILE, stdout: "up\n" })
    expect(Object.entries(followers).flatMap(([name, each]) => (each.running ? [] : name + each.stderr))).toEqual([])

    node.ovl("kv put tenants/acme/a second")
    node.ovl("network create late --tenant acme")
    await followers.watch.waitForOutput("second")
    await followers.events.waitForOutput("late")
    expect((await followers.wait.ended).status).toBe(0)
    const stops = ["near", "far --node n2"].map((what) => start(`stop --grace ${2 * IDLE_S}s ${what}`).ended)
    expect(await Promise.all(stops)).toMatchObject([{ status: 0 }, { status: 0 }])
    for (const log of [followers.near, followers.far])
      expect(await log.ended).toMatchObject({ status: 0, stdout: expect.stringMatching(/^up\n.*term\n$/s) })
    expect(followers.watch.stderr + followers.events.stderr).toBe("")
    for (const each of Object.values(followers)) each.signal("SIGKILL")
  })

  test("large bodies pass in both directions, and one that is too large is refused", () => {
    const administrator = node.ovl("token create --access write")
    const ovl = (line: string, input = "") => node.machine.try(remote(line, administrator), { input })
    const value = crypto.getRandomValues(new Uint8Array(250_000)).toHex()
    const snapshot = join(cluster.scratch, "snapshot")
    expect(ovl("kv put large -", value).status).toBe(0)
    expect(ovl("kv put large -", value + value).status).toBe(2)
    for (const line of [`snapshot save ${snapshot}`, "kv del large", `snapshot restore ${snapshot}`])
      expect({ line, ...ovl(line) }).toMatchObject({ line, status: 0 })
    expect(ovl("kv get large").stdout.trim() === value).toBe(true)
  })

  test("while the daemon restarts, a command exits 6 and a watch waits", async () => {
    const watch = start("kv watch --initial tenants/acme/b")
    node.ovl("kv put tenants/acme/b first")
    await watch.waitForOutput("first")
    await node.stop()
    expect(node.machine.try(remote("ps"))).toMatchObject({ status: 6, stderr: expect.stringContaining("the proxy") })
    await node.resume(DAEMON)
    node.ovl("kv put tenants/acme/b second")
    await watch.waitForOutput("second")
    watch.signal("SIGKILL")
  })

  for (const [url, network] of [
    [PROXY, "green"],
    [REWRITING_PROXY, "blue"],
  ] as const)
    testUnless(notInstalled("chromium-headless-shell"))(`the page works at ${url}, on one stream`, async () => {
      const browser = await startBrowser(node.machine, new URL(url).hostname)
      try {
        const page = await browser.open()
        const streams: string[] = []
        page.on("request", (request) => request.url().endsWith("/ui/changes") && streams.push(request.url()))
        await page.goto(`${url}/ui#manage`)
        await page.getByLabel("Token").fill(token)
        await page.keyboard.press("Enter")
        await new PageUser(page).act("Create a network", { Name: network })
        await page.getByRole("button", { name: `Remove ${network}` }).waitFor()
        await outlast(1_500 * IDLE_S)
        node.ovl(`network rm ${network} --tenant acme`)
        await page.getByRole("button", { name: `Remove ${network}` }).waitFor({ state: "detached" })
        expect([streams, browser.faults]).toEqual([[`${url}/ui/changes`], []])
      } finally {
        await browser.close()
      }
    })
})
