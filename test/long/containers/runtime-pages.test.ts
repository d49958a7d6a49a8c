/** `make test SUITE=containers`: the manual's pages on Podman, with a current one, and on the CNI plugin, with `ctr`. */
import { setDefaultTimeout, test } from "bun:test"
import { join } from "node:path"
import { type TestCluster, withCluster } from "../../support/cluster.ts"
import { addPrograms, followPage, PAGE_HOSTS } from "../../support/cluster-page.ts"
import { ROOT } from "../../support/environment.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { preparePodman } from "../../support/podman-host.ts"
import { importPublicImages } from "../../support/public-images.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(400_000)

/** The test machine's control groups may lack the controller for processors. */
const CTR = `[ "$1" = run ] && set -- run --cpu-shares 0 --cgroup /ovl-test-${process.pid}-$RANDOM "\${@:2}"; exec ${Bun.which("ctr")} "$@"`
const REDIS = "docker.io/library/redis:latest"
const REMOVE_PODMAN = "podman rm -af -t0; find /sys/fs/cgroup/libpod_parent -depth -type d -delete"

/** The containers' control groups would outlive the test machines. */
async function followAndRemove(page: string, cluster: TestCluster, removal: string): Promise<void> {
  try {
    await followPage(page, cluster)
  } finally {
    for (const { machine } of cluster.nodes) machine.try(["sh", "-c", removal])
  }
}

describeAsRoot("each command prints what its page shows", () => {
  test("Podman", () =>
    withCluster({ nodes: PAGE_HOSTS, start: false }, async (cluster) => {
      for (const node of cluster.nodes) {
        node.machine.env.PATH = `${join(ROOT, ".cache/conda-containers/bin")}:${node.machine.env.PATH}`
        preparePodman(node.machine, "netavark")
        // Debian's crun is too old for this Podman, and runc needs control groups.
        node.machine.sh(`sed -i "/^cgroups/d; s|/.*/crun|$(command -v runc)|" /etc/containers/containers.conf`)
        addPrograms(cluster, node)
      }
      importPublicImages("podman", cluster.nodes)
      await cluster.nodes[0]!.serve()
      await cluster.nodes[1]!.join(cluster.nodes[0]!)
      await followAndRemove("docs/integrations/podman.md", cluster, REMOVE_PODMAN)
    }))

  test("the CNI plugin", () =>
    withCluster({ nodes: PAGE_HOSTS }, async (cluster) => {
      // Podman converts the image to an archive that containerd imports.
      for (const { machine } of cluster.nodes) preparePodman(machine, "cni")
      importPublicImages("podman", cluster.nodes)
      for (const node of cluster.nodes) {
        const { machine } = node
        addPrograms(cluster, node, { ctr: CTR })
        machine.sh(`echo 'disabled_plugins = ["cri"]' >/run/containerd.toml; rm -rf /etc/cni/net.d`)
        machine.start("containerd --config /run/containerd.toml")
        machine.sh(`podman tag redis ${REDIS} && podman save -q -o /run/redis.tar ${REDIS}`)
        await until(() => machine.try("ctr version").status === 0, "containerd answers")
        machine.run("ctr image import /run/redis.tar")
      }
      await followAndRemove("docs/integrations/cni.md", cluster, "ctr task ls -q | xargs -r ctr task rm -f")
    }))
})
