/** A small application on the nodes n1 and n2 of a cluster, for the tests of the page. */
import type { TestCluster, TestNode } from "./cluster.ts"

/** Network `shop` has the service `web` and its client `front`. The member `web-2` listens on the wrong port, and logs it. */
export function startShop(cluster: TestCluster): void {
  const n1 = cluster.node("n1")
  const n2 = cluster.node("n2")
  const serve = (node: TestNode, name: string, port: number) => {
    const command = `echo "<b>${name}</b> listens on ${port}"; exec busybox httpd -f -p ${port} -h /usr`
    node.ovl(["run", "-d", "--network", "shop", "--name", name, "--label", "app=web", "--", "sh", "-c", command])
  }
  n1.ovl("network create shop --subnet 10.70.0.0/24")
  serve(n1, "web-1", 8080)
  serve(n2, "web-2", 8081)
  n2.ovl("run -d --network shop --name front")
  n1.ovl("service create web --network shop --port 80:8080 --select label:app=web --vip 10.70.0.100 --interval 500ms")
}

/** Registers an instance through Consul's API. Without a status it has no check. */
export function register(node: TestNode, name: string, id: string, status?: string): void {
  const Check = status && { Name: "heartbeat", TTL: "1h", Status: status, Notes: "sent by the worker" }
  const body = JSON.stringify({ ID: id, Name: name, Port: 9000, Tags: ["batch"], Check })
  node.machine.run(["curl", "-sf", "-XPUT", "-d", body, "http://127.0.0.1:8500/v1/agent/service/register"])
}
