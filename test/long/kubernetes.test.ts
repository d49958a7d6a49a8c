/** `make test SUITE=kubernetes`: two nodes whose containerd gives pods the networks of its first two CNI files. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import type { EndpointView } from "../../src/model/endpoints/endpoint.ts"
import { TestCluster } from "../support/cluster.ts"
import { KUBERNETES_TIMEOUT_MS, Kubernetes, type Pod } from "../support/kubernetes.ts"
import { describeAsRoot } from "../support/needs.ts"
import { rebootSystem, type SystemNode } from "../support/system-host.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(3 * KUBERNETES_TIMEOUT_MS)

const GATEWAY = "10.65.10.1"
/** The kubelet asks its runtime every 5 s. */
const SEVERAL_STATUS_CALLS_MS = 20_000

describeAsRoot("Kubernetes", () => {
  let cluster: TestCluster
  let kubernetes: Kubernetes
  let one: SystemNode
  let two: SystemNode
  const pod = (qualified: string, node: SystemNode): Pod => {
    const [name, namespace] = qualified.split(".") as [string, string]
    return { name, namespace, node }
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: [], start: false })
    kubernetes = await Kubernetes.start(cluster, ["k1", "k2"])
    ;[one, two] = kubernetes.nodes as [SystemNode, SystemNode]
    await one.serve()
    await two.join(one)
    one.ovl("network create red --subnet 10.65.10.0/24")
    one.ovl("tenant create acme")
    for (const node of [one, two]) node.ovl("install cni")
    await until(
      () => kubernetes.readiness().every(({ status }) => status === "True"),
      "the nodes are ready",
      KUBERNETES_TIMEOUT_MS,
    )
  })
  afterAll(() => cluster.close())

  const get = (from: Pod, host: string) => kubernetes.exec(from, `wget -qO- http://${host}`)
  const resolve = (from: Pod, name: string) =>
    [...kubernetes.exec(from, `nslookup -type=a ${name}. ${GATEWAY}`).matchAll(/Address: ([\d.]+)/g)].map(
      ([, ip]) => ip!,
    )
  /** What the pods that have the name answer. */
  const getByName = (from: Pod, name: string) =>
    resolve(from, name)
      .map((address) => get(from, address))
      .sort()

  function interfacesOf({ name }: Pod): string[] {
    const endpoints = one.json<EndpointView[]>("endpoint ls --all-tenants").filter((each) => each.name === name)
    return endpoints.map(({ ifname, network }) => `${ifname} ${network}`)
  }

  async function createNetwork(line: string, file: string): Promise<void> {
    one.ovl(`network create ${line}`)
    for (const { machine } of [one, two])
      await until(() => machine.run("ls /etc/cni/net.d").includes(file), `${file} exists`)
  }

  /** The bridge plugin with a subnet for each node, and routes between them. */
  function installPodNetwork(): void {
    for (const [at, { machine }] of [one, two].entries()) {
      const ipam = { type: "host-local", subnet: `10.244.${at}.0/24`, routes: [{ dst: "0.0.0.0/0" }] }
      const plugins = [
        { type: "bridge", isGateway: true, ipam },
        { type: "portmap", capabilities: { portMappings: true } },
      ]
      const input = JSON.stringify({ cniVersion: "1.0.0", name: "pods", plugins })
      machine.sh("cat >/etc/cni/pods && mv /etc/cni/pods /etc/cni/net.d/10-pods.conflist", { input })
      machine.run(`ip route add 10.244.${1 - at}.0/24 via ${[two, one][at]!.address}`)
    }
  }

  /** Does `change`, and watches each node's reports for a while after it. */
  async function expectReadyThrough(change: () => Promise<unknown>): Promise<void> {
    const states = () => kubernetes.readiness().map(({ status, lastTransitionTime }) => [status, lastTransitionTime])
    const before = states()
    await change()
    const end = Date.now() + SEVERAL_STATUS_CALLS_MS
    await until(
      () => kubernetes.readiness().every(({ lastHeartbeatTime }) => Date.parse(lastHeartbeatTime) > end),
      "each node has reported again",
      SEVERAL_STATUS_CALLS_MS + KUBERNETES_TIMEOUT_MS,
    )
    expect(states()).toEqual(before.map(([, since]) => ["True", since!]))
  }

  test("without another CNI file, pods and ctr stay on the first network when a tenant creates one", async () => {
    const early = pod("early.solo", one)
    const late = pod("late.solo", two)
    await kubernetes.run(early)
    await createNetwork("aaa --tenant acme", "99-ovl-aaa.acme.conflist")
    await kubernetes.run(late)
    expect([early, late].map(interfacesOf)).toEqual([["eth0 red"], ["eth0 red"]])
    expect([get(late, kubernetes.addressOf(early)), ...getByName(early, "late")]).toEqual(["early.solo", "late.solo"])
    const command = `ctr -n k8s.io run --rm --cni localhost/busybox:1 asker /bin/wget -qO- http://early.solo`
    expect(two.machine.run(command)).toBe("early.solo")
    kubernetes.kubectl("delete pods -n solo --all")
    await until(
      () => [early, late].flatMap(interfacesOf).length === 0,
      "the endpoints are freed",
      KUBERNETES_TIMEOUT_MS,
    )
  })

  test("beside a pod network, pods of two nodes reach each other on both networks", async () => {
    installPodNetwork()
    await createNetwork("0 --tenant acme", "99-ovl-0.acme.conflist")
    const app = pod("app.shop", one)
    const db = pod("db.shop", two)
    await kubernetes.run(app, db)
    expect([app, db].map(interfacesOf)).toEqual([["eth1 red"], ["eth1 red"]])
    expect(kubernetes.addressOf(db)).toStartWith("10.244.1.")
    expect([get(app, kubernetes.addressOf(db)), ...getByName(app, "db"), ...getByName(db, "app.shop")]).toEqual([
      "db.shop",
      "db.shop",
      "app.shop",
    ])
    expect(two.ovl("status")).toContain("default network red; runtimes take /etc/cni/net.d/10-pods.conflist first")
    expect(two.try("doctor -v").stdout).toContain("/etc/cni/net.d/10-pods.conflist")
  })

  test("a pod with a host port keeps the pod network's default route", async () => {
    const front = { ...pod("front.shop", one), hostPort: 8080 }
    await kubernetes.run(front)
    expect(kubernetes.exec(front, "ip route").match(/^default.*/gm)).toEqual([
      expect.stringContaining("via 10.244.0.1 dev eth0"),
    ])
    expect(get(front, kubernetes.addressOf(pod("db.shop", two)))).toBe("db.shop")
    expect(cluster.outside.run(`curl -sS ${one.address}:8080`)).toBe("front.shop")
  })

  test("the name of pods in two namespaces means that of the client's namespace, else both", async () => {
    const ofBlog = pod("reader.blog", two)
    const ofWiki = pod("reader.wiki", one)
    await kubernetes.run(pod("db.blog", one), ofBlog, ofWiki)
    const ofShop = pod("app.shop", one)
    expect([ofShop, ofBlog, ofWiki].map((from) => getByName(from, "db"))).toEqual([
      ["db.shop"],
      ["db.blog"],
      ["db.blog", "db.shop"],
    ])
    expect(getByName(ofShop, "db.blog")).toEqual(["db.blog"])
  })

  test("nodes stay ready while ovl's only server is stopped; a new pod says why it waits, and starts afterwards", async () => {
    const app = pod("app.shop", one)
    const waiting = pod("waiting.shop", two)
    const [db] = resolve(app, "db")
    await expectReadyThrough(() => one.stop())
    expect(get(app, db!)).toBe("db.shop")
    kubernetes.create(waiting)
    await until(
      () => /ovl: .*(server|leader)/.test(kubernetes.events(waiting)),
      "the pod has an event",
      KUBERNETES_TIMEOUT_MS,
    )
    await one.resume()
    await kubernetes.waitFor(waiting)
    expect(getByName(app, "waiting")).toEqual(["waiting.shop"])
  })

  test("a node stays ready through a killed daemon, and its default network stays", async () => {
    await expectReadyThrough(() => two.stop("SIGKILL"))
    await two.resume()
    const after = pod("after.shop", two)
    await kubernetes.run(after)
    expect(interfacesOf(after)).toEqual(["eth1 red"])
  })

  test("after a reboot, a node is ready once its daemon runs, and new pods get the default network", async () => {
    await rebootSystem(cluster, two)
    await kubernetes.startKubelet(two)
    const message = () => kubernetes.readiness()[1]!.message
    await until(() => message().includes("ovl: cannot reach the daemon"), message, KUBERNETES_TIMEOUT_MS)
    await two.resume()
    const fresh = pod("fresh.shop", two)
    await kubernetes.run(fresh)
    await until(() => kubernetes.readiness()[1]!.status === "True", message, KUBERNETES_TIMEOUT_MS)
    expect(interfacesOf(fresh)).toEqual(["eth1 red"])
  })

  test("the operator chooses another default network; when that is removed, no other takes its place", async () => {
    const chosen = pod("chosen.shop", two)
    const orphan = pod("orphan.shop", two)
    const plain = pod("plain.shop", two)
    await createNetwork("green", "99-ovl-green.conflist")
    two.ovl("install cni --default-network green")
    await kubernetes.run(chosen)
    expect(interfacesOf(chosen)).toEqual(["eth1 green"])
    kubernetes.kubectl("delete pod -n shop chosen")
    await until(() => interfacesOf(chosen).length === 0, "the endpoint is freed", KUBERNETES_TIMEOUT_MS)
    await expectReadyThrough(async () => one.ovl("network rm green"))
    kubernetes.create(orphan)
    await until(
      () => kubernetes.events(orphan).includes("the default network green does not exist"),
      "the pod has an event",
      KUBERNETES_TIMEOUT_MS,
    )
    two.ovl("install cni --default-network none")
    await kubernetes.run(plain)
    expect([orphan, plain].flatMap(interfacesOf)).toEqual([])
  })
})
