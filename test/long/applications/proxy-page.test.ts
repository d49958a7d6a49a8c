/** The manual's page on one proxy for all hosts, with real Traefik and Caddy in containers. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { addPrograms, followPage, PAGE_HOSTS } from "../../support/cluster-page.ts"
import { type DockerLab, startDockerLab } from "../../support/docker-lab.ts"
import { importPublicImages } from "../../support/public-images.ts"
import { becomes, describeWithPrograms, importProxyImage, SLOW_MS } from "./programs.ts"

setDefaultTimeout(4 * SLOW_MS)

describeWithPrograms("the page on one proxy for all hosts", () => {
  let lab: DockerLab
  beforeAll(async () => {
    lab = await startDockerLab([], "current", PAGE_HOSTS)
    const { cluster, one } = lab
    const hosts = join(cluster.scratch, "hosts")
    writeFileSync(hosts, `${readFileSync("/etc/hosts", "utf8")}\n${one.node.address} ${one.node.name}\n`)
    for (const node of cluster.nodes) {
      node.machine.run(`mount --bind ${hosts} /etc/hosts`)
      node.machine.env.COMPOSE_PROGRESS = "quiet"
      addPrograms(cluster, node)
    }
    importPublicImages("docker", cluster.nodes, ["busybox"])
    importProxyImage(one.node, "traefik")
    importProxyImage(one.node, "caddy")
  })
  afterAll(() => lab?.close())

  /** Returns the different answers to 40 requests. A failed request shows as its status. */
  function blogAnswers(): string[] {
    const curl = `curl -sSf -m 10 -H 'Host: blog.example' '${lab.one.node.address}/?[1-40]' 2>&1 | sort -u`
    return lab.cluster.outside.sh(curl, { timeoutMs: SLOW_MS }).trim().split("\n")
  }

  test("each command prints what the page shows", () => followPage("docs/tasks/proxy.md", lab.cluster))

  test("the name web resolves to the containers of both projects", () => {
    const of = (name: string) => lab.two.resolves("blog-web-1", name)
    expect(of("web")).toEqual([...of("blog"), ...of("wiki")].sort())
    expect(of("web")).toHaveLength(3)
  })

  test("Caddy drops an unhealthy replica, and loses no request to one that has just stopped", async () => {
    lab.two.docker("exec blog-web-1 rm index.html")
    await becomes(blogAnswers, ["blog on host-1"])
    lab.two.docker("restart blog-web-1")
    await becomes(blogAnswers, ["blog on host-1", "blog on host-2"])
    lab.two.docker("stop blog-web-1")
    expect(blogAnswers()).toEqual(["blog on host-1"])
  })

  test("Caddy serves a network without --consul read", () => {
    lab.one.node.ovl("network update proxy --consul off")
    expect(blogAnswers()).toEqual(["blog on host-1"])
    lab.one.node.ovl("network update proxy --consul read")
  })

  test("a wildcard name leads a container to the proxy", async () => {
    lab.one.node.ovl("name add proxy *.example --to caddy")
    await becomes(() => lab.one.inside("blog-web-1", "wget -qO- wiki.example").stdout, "wiki on host-1\n")
  })

  test("without exposedbydefault=false, Traefik routes to a service that has no labels", async () => {
    const { one, cluster } = lab
    one.node.machine.sh(
      "docker run -d --name db --network proxy --init busybox sh -c 'echo secret >index.html; httpd -f'",
    )
    await one.endpoint("db")
    one.node.ovl("service create private --network proxy --select db --port 80")
    const provider = "--providers.consulcatalog.endpoint.address=10.65.10.1:8500 --providers.consulcatalog.watch=true"
    one.docker(`run -d --network proxy -p 81:80 traefik --entrypoints.web.address=:80 ${provider}`)
    const answer = () => cluster.outside.try(`curl -s -m 5 -H Host:private ${one.node.address}:81`).stdout
    await becomes(answer, "secret\n")
  })

  test("status names a container whose labels give Traefik no port", async () => {
    lab.two.run("portless", "--network proxy --label traefik.enable=true")
    await becomes(() => lab.two.node.status().problems.some(({ message }) => message.includes("portless")), true)
  })
})
