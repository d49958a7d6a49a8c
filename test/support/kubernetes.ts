/**
 * Kubernetes on the nodes of a test cluster: kubelet and containerd on each, API server and etcd on the first. There is
 * no scheduler and no controller, so each pod names its node.
 */
import { join } from "node:path"
import type { TestCluster } from "./cluster.ts"
import { ROOT } from "./environment.ts"
import { type Background, type Words, words } from "./host.ts"
import { addSystemNode, type SystemNode } from "./system-host.ts"
import { until } from "./wait.ts"

export const KUBERNETES_TIMEOUT_MS = 120_000
const PROGRAMS = join(ROOT, ".cache/kubernetes/bin")
const ETCD = join(ROOT, ".cache/current/usr/bin/etcd")
const IMAGE = "localhost/busybox:1"

/** In the format of `docker save`. It is also the image of the pods' sandboxes. */
const BUILD_IMAGE = `mkdir -p /run/image/root/bin; cd /run/image
cp "$(command -v busybox)" root/bin
for name in sh sleep httpd wget nslookup ip; do ln -s busybox root/bin/$name; done
tar -C root -cf layer.tar .
printf '{"architecture":"%s","os":"linux","config":{"Cmd":["/bin/sleep","100000"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \\
  "$(dpkg --print-architecture)" "$(sha256sum <layer.tar | cut -d' ' -f1)" >config.json
echo '[{"Config":"config.json","RepoTags":["${IMAGE}"],"Layers":["layer.tar"]}]' >manifest.json
tar -c config.json manifest.json layer.tar | ctr -n k8s.io image import -`

const CONTAINERD_CONFIG = `version = 3
[plugins.'io.containerd.cri.v1.images'.pinned_images]
sandbox = '${IMAGE}'
[plugins.'io.containerd.cri.v1.runtime']
restrict_oom_score_adj = true
[plugins.'io.containerd.cri.v1.runtime'.cni]
bin_dirs = ['/opt/cni/bin', '/usr/lib/cni']
max_conf_num = 2`

const KUBELET_CONFIG = {
  apiVersion: "kubelet.config.k8s.io/v1beta1",
  kind: "KubeletConfiguration",
  authentication: { anonymous: { enabled: true }, webhook: { enabled: false } },
  authorization: { mode: "AlwaysAllow" },
  cgroupDriver: "cgroupfs",
  cgroupsPerQOS: false,
  enforceNodeAllocatable: [],
  failSwapOn: false,
  oomScoreAdj: 0,
  imageGCHighThresholdPercent: 100,
  evictionHard: { "memory.available": "1Mi" },
  nodeStatusUpdateFrequency: "1s",
  nodeStatusReportFrequency: "1s",
}

/** The kubelet would set these for the whole machine. It finds files that have its values, in this host only. */
const COVER_SYSCTLS = `for setting in kernel/panic=10 kernel/panic_on_oops=1 vm/overcommit_memory=1; do
  file=$(mktemp -p /run)
  echo "\${setting#*=}" >"$file"
  busybox mount --bind "$file" "/proc/sys/\${setting%=*}"
done`

export interface Pod {
  name: string
  namespace: string
  node: SystemNode
  hostPort?: number
}

interface Condition {
  type: string
  status: string
  message: string
  lastHeartbeatTime: string
  lastTransitionTime: string
}

export class Kubernetes {
  private constructor(
    readonly nodes: readonly SystemNode[],
    /** A directory that all nodes see. */
    private readonly shared: string,
  ) {}

  /** Adds the nodes to the cluster, without ovl. They are not ready until they have a CNI configuration. */
  static async start(cluster: TestCluster, names: readonly string[]): Promise<Kubernetes> {
    const nodes: SystemNode[] = []
    for (const name of names)
      nodes.push(await addSystemNode(cluster, name, { system: ".cache/debian-sid", init: "plain" }))
    const kubernetes = new Kubernetes(nodes, cluster.scratch)
    await kubernetes.#startApiServer()
    await Promise.all(nodes.map((node) => kubernetes.startKubelet(node)))
    return kubernetes
  }

  get #first(): SystemNode {
    return this.nodes[0]!
  }

  get #kubeconfig(): string {
    return join(this.shared, "kubeconfig")
  }

  async #startApiServer(): Promise<void> {
    const { machine, address } = this.#first
    const [key, certificate, tokens] = ["api.key", "api.crt", "tokens"].map((name) => join(this.shared, name))
    const token = crypto.randomUUID()
    machine.run(
      `openssl req -x509 -newkey rsa:2048 -nodes -keyout ${key} -out ${certificate} -subj /CN=api -addext subjectAltName=IP:${address}`,
    )
    await Bun.write(tokens!, `${token},admin,admin,system:masters\n`)
    const kubeconfig = {
      "current-context": "test",
      contexts: [{ name: "test", context: { cluster: "test", user: "admin" } }],
      users: [{ name: "admin", user: { token } }],
      clusters: [
        { name: "test", cluster: { server: `https://${address}:6443`, "certificate-authority": certificate } },
      ],
    }
    await Bun.write(this.#kubeconfig, JSON.stringify(kubeconfig))
    machine.start(`${ETCD} --data-dir /run/etcd`)
    const server = machine.start([
      `${PROGRAMS}/kube-apiserver`,
      "--etcd-servers=http://127.0.0.1:2379",
      `--advertise-address=${address}`,
      `--tls-cert-file=${certificate}`,
      `--tls-private-key-file=${key}`,
      `--token-auth-file=${tokens}`,
      "--service-account-issuer=https://api",
      `--service-account-key-file=${certificate}`,
      `--service-account-signing-key-file=${key}`,
      "--service-cluster-ip-range=10.96.0.0/16",
      "--kubelet-preferred-address-types=InternalIP",
      "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
    ])
    await until(
      () =>
        machine.try([
          "curl",
          "-sf",
          "--cacert",
          certificate!,
          "--oauth2-bearer",
          token,
          `https://${address}:6443/readyz`,
        ]).status === 0,
      () => `the API server is ready: ${server.stderr.slice(-2_000)}`,
      KUBERNETES_TIMEOUT_MS,
    )
  }

  /** With its containerd. Call it again after a reboot. */
  async startKubelet({ machine, address }: SystemNode): Promise<void> {
    machine.sh("mkdir -p /etc/containerd; cat >/etc/containerd/config.toml", { input: CONTAINERD_CONFIG })
    machine.sh("cat >/etc/kubelet.json", { input: JSON.stringify(KUBELET_CONFIG) })
    await waitForLog(machine.start("containerd"), "successfully booted")
    machine.sh(BUILD_IMAGE)
    machine.sh(COVER_SYSCTLS)
    // The kubelet needs the kernel's log. It gets an empty one that stays open.
    machine.run("mkfifo /dev/kmsg")
    machine.start(["sh", "-c", "exec sleep infinity 3<>/dev/kmsg"])
    const kubelet = machine.start(
      `${PROGRAMS}/kubelet --config /etc/kubelet.json --kubeconfig ${this.#kubeconfig} --node-ip ${address}`,
    )
    await waitForLog(kubelet, "Successfully registered node")
  }

  kubectl(line: Words, input?: string): string {
    return this.#first.machine.run([`${PROGRAMS}/kubectl`, "--kubeconfig", this.#kubeconfig, ...words(line)], { input })
  }

  /** The condition `Ready` of each node. */
  readiness(): Condition[] {
    const { items } = JSON.parse(this.kubectl("get nodes -o json")) as {
      items: { status: { conditions: Condition[] } }[]
    }
    return items.map(({ status }) => status.conditions.find(({ type }) => type === "Ready")!)
  }

  /** The pod answers `NAME.NAMESPACE` by HTTP. Does not wait for it. */
  create({ name, namespace, node, hostPort }: Pod): void {
    const serve = `echo -n ${name}.${namespace} >/index.html; exec httpd -f -h /`
    const container = {
      name: "main",
      image: IMAGE,
      command: ["/bin/sh", "-c", serve],
      ports: [{ containerPort: 80, hostPort }],
    }
    const spec = { nodeName: node.name, terminationGracePeriodSeconds: 0, containers: [container] }
    const items = [
      { apiVersion: "v1", kind: "Namespace", metadata: { name: namespace } },
      { apiVersion: "v1", kind: "Pod", metadata: { name, namespace }, spec },
    ]
    this.kubectl("apply --validate=false -f -", JSON.stringify({ apiVersion: "v1", kind: "List", items }))
  }

  /** Creates the pods, and waits until they run. */
  async run(...pods: Pod[]): Promise<void> {
    for (const pod of pods) this.create(pod)
    for (const pod of pods) await this.waitFor(pod)
  }

  async waitFor(pod: Pod): Promise<void> {
    await until(
      () => this.#field(pod, "status.phase") === "Running",
      () => `pod ${pod.name} runs: ${this.events(pod)}`,
      KUBERNETES_TIMEOUT_MS,
    )
    await until(() => this.exec(pod, "cat /proc/net/tcp /proc/net/tcp6").includes(":0050 "), `pod ${pod.name} listens`)
  }

  /** The address that Kubernetes knows: that of eth0. */
  addressOf(pod: Pod): string {
    return this.#field(pod, "status.podIP")
  }

  #field({ name, namespace }: Pod, path: string): string {
    return this.kubectl(`get pod -n ${namespace} ${name} -o jsonpath={.${path}}`)
  }

  events({ name, namespace }: Pod): string {
    return this.kubectl(`get events -n ${namespace} --field-selector involvedObject.name=${name}`)
  }

  /** Runs a program of busybox. */
  exec({ name, namespace }: Pod, command: string): string {
    return this.kubectl(`exec -n ${namespace} ${name} -- /bin/busybox ${command}`)
  }
}

async function waitForLog(program: Background, text: string): Promise<void> {
  await until(
    () => program.stderr.includes(text) || !program.running,
    () => `${text}: ${program.stderr.slice(-2_000)}`,
    KUBERNETES_TIMEOUT_MS,
  )
  if (!program.running) throw new Error(`ended before "${text}": ${program.stderr.slice(-2_000)}`)
}
