/** Prometheus with `consul_sd_configs` on a client node. */
import { expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { agentRequest, serveFiles } from "../../support/registry.ts"
import { AS_SERVICE_USER, agentsOfGroup, describeWithPrograms, untilEqual } from "./programs.ts"

const CONFIG = `global: {scrape_interval: 1s}
scrape_configs:
  - job_name: found
    consul_sd_configs: [{server: "127.0.0.1:8500", tags: [metrics], refresh_interval: 1s}]
    relabel_configs:
      - {source_labels: [__meta_consul_service, __meta_consul_node, __meta_consul_service_metadata_env], target_label: origin}
`

interface Targets {
  data?: { activeTargets: { labels: Record<string, string>; health: string }[] }
}

describeWithPrograms("Prometheus", () => {
  const agents = agentsOfGroup()

  test("scrapes the instances with a tag, as they come and go", async () => {
    const { server, client } = agents
    for (const { machine } of [server, client]) serveFiles(machine, 9100, { metrics: "answer 42\n" })
    const app = { Name: "app", Port: 9100, Tags: ["metrics"], Meta: { env: "prod" } }
    agentRequest(server.machine, "agent/service/register", app)
    agentRequest(server.machine, "agent/service/register", { Name: "app", ID: "untagged", Port: 9101 })
    writeFileSync(client.machine.file("/run/prometheus.yml"), CONFIG)
    client.machine.run("install -d -o nobody /run/tsdb")
    const prometheus = client.machine.start(
      `${AS_SERVICE_USER} prometheus --config.file=/run/prometheus.yml --storage.tsdb.path=/run/tsdb --web.listen-address=127.0.0.1:9090`,
    )
    const targets = () => {
      const { data }: Targets = JSON.parse(client.machine.try("curl -sf 127.0.0.1:9090/api/v1/targets").stdout || "{}")
      return data?.activeTargets.map(({ labels, health }) => `${labels.instance} ${labels.origin} ${health}`)
    }
    await untilEqual(targets, [`${server.address}:9100 app;n1;prod up`], prometheus)
    agentRequest(client.machine, "agent/service/register", { ...app, Name: "other" })
    agentRequest(server.machine, "agent/service/deregister/app", {})
    await untilEqual(targets, [`${client.address}:9100 other;n2;prod up`], prometheus)
    expect(prometheus.stderr).not.toContain("level=error")
  })
})
