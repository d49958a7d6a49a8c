/** Traefik's provider `consulCatalog` on a client node, with blocking queries. */
import { expect, test } from "bun:test"
import { agentRequest, answersOf, serveFiles } from "../../support/registry.ts"
import { agentsOfGroup, describeWithPrograms, untilEqual } from "./programs.ts"

const TRAEFIK = `traefik --global.checknewversion=false --global.sendanonymoususage=false \
  --entrypoints.web.address=127.0.0.1:8080 --providers.consulcatalog.endpoint.address=127.0.0.1:8500 \
  --providers.consulcatalog.exposedbydefault=false --providers.consulcatalog.watch=true \
  --providers.providersthrottleduration=100ms`

describeWithPrograms("Traefik", () => {
  const agents = agentsOfGroup()

  test("routes by tags to instances on both nodes, and drops one whose check fails", async () => {
    const { server, client } = agents
    for (const { machine, name } of [server, client]) {
      serveFiles(machine, 8081, { "index.html": name, health: "ok" })
      agentRequest(machine, "agent/service/register", {
        Name: "web",
        Port: 8081,
        Tags: ["traefik.enable=true", "traefik.http.routers.web.rule=Host(`127.0.0.1`)"],
        Check: { HTTP: "http://127.0.0.1:8081/health", Interval: "1s" },
      })
    }
    const traefik = client.machine.start(TRAEFIK)
    const routesTo = (...names: string[]) =>
      untilEqual(() => answersOf(client.machine, "127.0.0.1:8080"), names, traefik)
    await routesTo("n1", "n2")
    server.machine.run("rm /run/www-8081/health")
    await routesTo("n2")
    server.machine.run("touch /run/www-8081/health")
    await routesTo("n1", "n2")
    agentRequest(client.machine, "agent/service/deregister/web", {})
    await routesTo("n1")
    expect(traefik.stdout + traefik.stderr).not.toMatch(/ERR/)
  })
})
