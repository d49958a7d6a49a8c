/** Nomad with its default settings for Consul, on a client node. Its `template` is consul-template. */
import { afterAll, expect, test } from "bun:test"
import { prepareNomad, removeNomadCgroups } from "../../support/nomad.ts"
import { agentRequest, dig } from "../../support/registry.ts"
import { agentsOfGroup, describeWithPrograms, SLOW_MS, untilEqual } from "./programs.ts"

const JOB = `job "shop" {
  group "api" {
    network {
      port "http" { static = 8080 }
    }
    service {
      name = "api"
      port = "http"
      tags = ["v1"]
      check {
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "5s"
      }
    }
    task "server" {
      driver = "raw_exec"
      config {
        command = "busybox"
        args    = ["httpd", "-f", "-p", "8080", "-h", "local"]
      }
      template {
        destination = "local/index.html"
        change_mode = "noop"
        data        = "db:{{ range service \\"db\\" }} {{ .Address }}:{{ .Port }}{{ end }}"
      }
    }
  }
}`

describeWithPrograms("Nomad", () => {
  const agents = agentsOfGroup()
  afterAll(removeNomadCgroups)

  test(
    "registers itself and a job, renders a template from the catalog, and deregisters the job",
    async () => {
      const { server, client } = agents
      prepareNomad(client.machine)
      const nomad = client.machine.start("nomad agent -config /srv/agent.hcl")
      await nomad.waitForOutput("node registration complete", SLOW_MS)
      const srv = (name: string) => () => dig(server.machine, `${name}.service.consul SRV`)
      const page = () => server.machine.try(`curl -s ${client.address}:8080`).stdout
      client.machine.run("nomad job run -detach -", { input: JOB })
      await untilEqual(srv("v1.api"), ["1 1 8080 c0a80134.addr.dc1.consul."], nomad)
      await untilEqual(srv("rpc.nomad"), ["1 1 4647 c0a80134.addr.dc1.consul."], nomad)
      expect(page()).toBe("db:")
      agentRequest(server.machine, "agent/service/register", { Name: "db", Port: 5432 })
      await untilEqual(page, `db: ${server.address}:5432`, nomad)
      const deployment = () => client.machine.json<{ Status: string }[]>("nomad job deployments -json shop")[0]?.Status
      await untilEqual(deployment, "successful", nomad)
      client.machine.run("nomad job stop -detach shop")
      await untilEqual(() => agentRequest(server.machine, "catalog/service/api"), [], nomad)
      expect(nomad.stdout.split("\n").filter((line) => /\[(WARN|ERROR)\].*consul/i.test(line))).toEqual([])
    },
    4 * SLOW_MS,
  )
})
