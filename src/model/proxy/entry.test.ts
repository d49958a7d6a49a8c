import { expect, test } from "bun:test"
import type { Labels } from "../labels.ts"
import { decideProxyEntry, type LabelledFacts } from "./entry.ts"

const ENABLED = { "traefik.enable": "true" }
const portOf = (service: string, port: string) => ({
  [`traefik.http.services.${service}.loadbalancer.server.port`]: port,
})

function decide(labels: Labels, facts: Partial<LabelledFacts> = {}) {
  const defaults = { name: "my_app", ownKeys: Object.keys(labels), stored: labels, networks: ["proxy", "back"] }
  return decideProxyEntry({ ...defaults, labels, exposedPorts: [8080, 443], ...facts })
}

test.each<[string, Labels, number]>([
  ["the lowest exposed port", {}, 443],
  ["the port of its label", portOf("a", "3000"), 3000],
  ["the port of a label in any case", { "traefik.HTTP.Services.a.loadBalancer.server.Port": "3000" }, 3000],
  ["the port of a TCP service", { "traefik.tcp.services.a.loadbalancer.server.port": "22" }, 22],
  ["the exposed port if one service has none", { ...portOf("a", "3000"), "traefik.tcp.routers.ssh.rule": "x" }, 443],
])("a container gets %s", (_, labels, port) => {
  expect(decide({ ...ENABLED, ...labels })).toEqual({ entry: { name: "my-app", port }, flaws: [] })
})

test("a container of Compose is named after its service and project, unless these labels are its image's", () => {
  const labels = { ...ENABLED, "com.docker.compose.project": "my_blog", "com.docker.compose.service": "web" }
  expect(decide(labels)!.entry!.name).toBe("web-my-blog")
  expect(decide(labels, { ownKeys: ["traefik.enable"] })!.entry!.name).toBe("my-app")
})

test.each<Labels>([{}, { "traefik.enable": "false", ...portOf("a", "80") }])(
  "%j does not ask for Traefik",
  (labels) => {
    expect(decide(labels)).toBeUndefined()
  },
)

test.each<[string, Labels, Partial<LabelledFacts>]>([
  ["no port", ENABLED, { exposedPorts: [] }],
  ["lacks the label traefik.enable", portOf("a", "80"), {}],
  ['traefik.enable="true" is neither', { "traefik.enable": '"true"' }, {}],
  ["label of its image", ENABLED, { ownKeys: [] }],
  ["is not stored", { ...ENABLED, "traefik.http.routers.a.middlewares": "auth" }, { stored: ENABLED }],
])("a container is not listed, and the reason has %j", (why, labels, facts) => {
  expect(decide(labels, facts)).toEqual({
    flaws: [expect.objectContaining({ why: expect.stringContaining(why), hint: expect.any(String) })],
  })
})

test("traefik.docker.network chooses one of the container's networks, and any other value is named and ignored", () => {
  expect(decide({ ...ENABLED, "traefik.docker.network": "back" })).toMatchObject({ network: "back", flaws: [] })
  expect(decide({ ...ENABLED, "traefik.docker.network": "front" })).toEqual({
    entry: { name: "my-app", port: 443 },
    flaws: [{ why: expect.stringContaining("front"), hint: expect.stringContaining("proxy, back") }],
  })
})

test("a label that only the Docker provider follows is named, and so are the labels of the image", () => {
  const own = { ...ENABLED, "traefik.docker.allownonrunning": "true" }
  const { entry, flaws } = decide({ ...own, ...portOf("a", "81") }, { ownKeys: Object.keys(own) })!
  expect(entry).toEqual({ name: "my-app", port: 443 })
  expect(flaws.map(({ why }) => why)).toEqual([
    expect.stringContaining("allownonrunning"),
    expect.stringContaining("image"),
  ])
})

test("a port that is not a number is named, and the container's other services stay", () => {
  expect(decide({ ...ENABLED, ...portOf("a", "80/tcp"), ...portOf("b", "81") })).toEqual({
    entry: { name: "my-app", port: 81 },
    flaws: [{ why: expect.stringContaining("http.services.a has the port 80/tcp"), hint: expect.any(String) }],
  })
})
