/** The published port of a service on a network with `--router`: it works, or the command says that it does not. */
import { expect } from "bun:test"
import { type TestNode, withCluster } from "../../support/cluster.ts"
import { NOT_ROOT, notInstalled, testUnless } from "../../support/needs.ts"
import { ask, runMember } from "../../support/service-ports.ts"

const WARNING = "its published ports do not reach members whose default route is the --router of network"

testUnless(NOT_ROOT, notInstalled("python3"))(
  "create, update and apply warn exactly where the port refuses",
  () =>
    withCluster({ nodes: ["n1"] }, async ({ nodes, outside }) => {
      const [node] = nodes as [TestNode]
      const answerOf = (port: number) => ask({ machine: outside }, node.address, port, { waitSeconds: 1 }).split(" ")[0]
      node.ovl("network create lan --subnet 10.4.0.0/24 --router 10.4.0.254")
      node.ovl("network create plain")
      await runMember(node, "gw", "--network lan --ip 10.4.0.254")
      await runMember(node, "both", "--network plain,lan")
      await runMember(node, "pc", "--network lan")
      const create = (name: string, options: string) =>
        node.try(`service create ${name} --network lan --port 80 ${options}`)

      expect([create("gw", "-p 8001:80").stderr, answerOf(8001)]).toEqual(["", "gw"])
      expect([create("both", "-p 8002:80").stderr, answerOf(8002)]).toEqual(["", "both"])
      expect(create("pc", "-p 8003:80")).toMatchObject({
        status: 0,
        stderr: expect.stringContaining(`${WARNING} lan: pc\n`),
      })
      expect(answerOf(8003)).toBe("ECONNREFUSED")
      expect(create("later", "-p 8004:80").stderr).toContain(`${WARNING} lan\n`)
      expect(create("inner", "--select pc").stderr).toBe("")
      expect(node.try("service update inner -p 8005:80").stderr).toContain(`${WARNING} lan: pc\n`)

      const services = (hostPort: number) => ({ filed: { select: "pc", port: 80, publish: `${hostPort}:80` } })
      const networks = {
        lan: { services: services(8006) },
        new: { subnet: "10.5.0.0/24", router: "10.5.0.254", services: services(8007) },
      }
      for (const line of ["apply - --dry-run", "apply -"]) {
        const { stderr } = node.try(line, { input: JSON.stringify({ networks }) })
        for (const rest of ["lan: pc", "new"]) expect(stderr).toContain(`${WARNING} ${rest}\n`)
      }
    }),
  120_000,
)
