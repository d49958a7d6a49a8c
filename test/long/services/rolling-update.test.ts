/** `make test SUITE=services`: three replicas on two hosts are replaced under 64 connections of HTTP. */
import { expect, setDefaultTimeout, test } from "bun:test"
import type { ServiceView } from "../../../src/model/services/service.ts"
import { type TestNode, withCluster } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(180_000)
const VIP = "10.65.10.100"

/** Answers with its name. It ends each connection after some requests, as servers do. */
const SERVER = `
let requests = 0
require("node:net").createServer((socket) => {
  socket.on("error", () => {}).on("data", () => {
    const isLast = ++requests % 20 === 0
    const name = process.argv[1]
    socket.write("HTTP/1.1 200 OK\\r\\nContent-Length: " + name.length + (isLast ? "\\r\\nConnection: close" : "") + "\\r\\n\\r\\n" + name)
    if (isLast) socket.end()
  })
}).listen(8080)`

/** Repeats no request. For each line of its input it prints the answers and failures so far. */
const LOAD = `
const counts = {}
const count = (what) => { counts[what] = (counts[what] ?? 0) + 1 }
function connection() {
  let isDone = false
  const socket = require("node:net").connect(80, process.argv[1])
  const request = () => socket.write("GET / HTTP/1.1\\r\\nHost: web\\r\\n\\r\\n")
  socket.setTimeout(10_000, () => socket.destroy(new Error("timeout")))
  socket.on("connect", request).on("error", (error) => count("failed: " + error.message))
  socket.on("data", (answer) => {
    count(String(answer).split("\\r\\n\\r\\n")[1])
    isDone = answer.includes("Connection: close")
    if (!isDone) setTimeout(request, 5)
  })
  socket.on("close", () => {
    if (!isDone) count("failed: closed")
    connection()
  })
}
for (let n = 0; n < 32; n++) connection()
process.stdin.on("data", () => console.log(JSON.stringify(counts)))`

describeAsRoot("a rolling update", () => {
  test("with drain fails no request", () =>
    withCluster({ nodes: ["n1", "n2"] }, async ({ nodes }) => {
      const [one, two] = nodes as [TestNode, TestNode]
      const places = [one, two, two]
      const members = () => one.get<ServiceView>("services/web").members
      const start = async (node: TestNode, name: string) => {
        node.ovl([
          ...`run -d --network red --name ${name} --alias web --`.split(" "),
          process.execPath,
          "-e",
          SERVER,
          name,
        ])
        await until(() => members().some((each) => each.name === name && each.health === "passing"))
      }
      one.ovl("network create red --subnet 10.65.10.0/24 --internal")
      one.ovl(`service create web --network red --port 80:8080 --check http:/ --vip ${VIP}`)
      for (const [at, node] of places.entries()) await start(node, `old${at}`)
      const loads = nodes.map((node) => {
        node.ovl(`run -d --network red --name load-${node.name}`)
        return node.machine.start(["ip", "netns", "exec", `ovl-load-${node.name}`, process.execPath, "-e", LOAD, VIP])
      })
      const connectionsOf = (node: TestNode, name: string) =>
        node.machine.run(`ip netns exec ovl-${name} ss -Htn state established state syn-recv not dst 10.65.10.1`)
      for (const [at, node] of places.entries()) {
        await until(() => connectionsOf(node, `old${at}`) !== "")
        await start(node, `new${at}`)
        expect(node.try(`service drain web old${at}`)).toMatchObject({ status: 0, stderr: "" })
        await until(() => connectionsOf(node, `old${at}`) === "")
        node.ovl(`stop old${at}`)
        await until(() => connectionsOf(node, `new${at}`) !== "")
      }
      for (const load of loads) {
        load.write("\n")
        await load.waitForOutput("}")
        expect(Object.keys(JSON.parse(load.stdout)).sort()).toEqual(["new0", "new1", "new2", "old0", "old1", "old2"])
      }
    }))
})
