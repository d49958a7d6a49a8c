import { expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { ORDER_DROP_IN } from "../../agent/host/unit-names.ts"
import { generatorText } from "./order-generator.ts"

const UNITS = "etc/systemd/system"
const QUADLET = "etc/containers/systemd"

/** Runs the generator on a system with only these files. Returns the units that it orders after ovl, without `.service`. */
function ordered(files: Record<string, string>): string[] {
  const root = mkdtempSync(join(tmpdir(), "ovl-order-"))
  try {
    for (const [path, text] of Object.entries(files)) {
      mkdirSync(dirname(join(root, path)), { recursive: true })
      writeFileSync(join(root, path), `${text}\n`)
    }
    const script = generatorText("/opt/ovl").replaceAll(/(?<=[ ^])\/(?=etc\/|run\/|usr\/)/g, `${root}/`)
    const output = join(root, "output")
    const { exitCode, stderr } = Bun.spawnSync(["sh", "-c", script, "ovl-order", output])
    expect([exitCode, stderr.toString()]).toEqual([0, ""])
    const units = [...readFileSync(join(output, ORDER_DROP_IN), "utf8").matchAll(/^Before=(.*)/gm)].map(
      ([, name]) => name!,
    )
    const templates = [...new Bun.Glob("*@.service.d/ovl.conf").scanSync({ cwd: output })]
    return [...units, ...templates].map((name) => name.replace(/\.service.*/, "")).sort()
  } finally {
    rmSync(root, { recursive: true })
  }
}

const KNOWN = ordered({})
const added = (files: Record<string, string>) => ordered(files).filter((unit) => !KNOWN.includes(unit))
function omitted(files: Record<string, string>): string[] {
  const units = ordered(files)
  return KNOWN.filter((unit) => !units.includes(unit))
}

test("the known managers are ordered, also where they are not installed yet", () => {
  const managers =
    "docker containerd kubelet crio podman-restart podman-kube@ libvirtd virtqemud libvirt-guests lxc lxc@"
  expect(KNOWN).toEqual(expect.arrayContaining([...managers.split(" "), "systemd-nspawn@"]))
})

test("Quadlet's units are ordered by the names that Quadlet gives them", () => {
  expect(
    added({
      [`${QUADLET}/web.container`]: "[Container]\nNetwork=red",
      [`${QUADLET}/my apps/shop.pod`]: "[Pod]",
      [`${QUADLET}/red.network`]: "[Network]\nDriver=ovl",
      [`${QUADLET}/worker@.container`]: "[Container]",
      [`${QUADLET}/old.container`]: "[Container]\nServiceName=new",
      "usr/share/containers/systemd/play.kube": "[Kube]",
      [`${QUADLET}/data.volume`]: "[Volume]",
      [`${QUADLET}/container.d/all.conf`]: "[Container]",
      [`${QUADLET}/users/1000/rootless.container`]: "[Container]",
      [`${QUADLET}/outside.container`]: "[Container]\nNetwork=host",
    }),
  ).toEqual(["new", "play", "red-network", "shop-pod", "web", "worker@"])
})

test("so are the administrator's units that start a container or a guest", () => {
  expect(
    added({
      [`${UNITS}/web.service`]: "[Service]\nExecStart=/usr/bin/podman run \\\n\t--network red box",
      [`${UNITS}/vm.service`]: "[Service]\nExecStart = qemu-system-x86_64 -m 1g",
      [`${UNITS}/outside.service`]: "[Service]\nExecStart=/usr/bin/podman run \\\n\t--net=host box",
      [`${UNITS}/other.service`]: "[Service]\n#ExecStart=/usr/bin/podman run box\nExecStart=/usr/bin/podman-exporter",
      "usr/lib/systemd/system/podman-clean-transient.service": "[Service]\nExecStart=/usr/bin/podman system prune",
    }),
  ).toEqual(["vm", "web"])
})

test("a unit that precedes ovl is left out, also by way of others", () => {
  const dropIn = `${UNITS}/ovl.service.d/override.conf`
  expect(omitted({ [dropIn]: "[Unit]\nAfter=libvirtd.service lxc@store.service" })).toEqual(["libvirtd", "lxc@"])
  expect(
    omitted({
      [`${UNITS}/store.service`]: "[Unit]\nBefore=ovl.service\nAfter=kubelet.service",
      "usr/lib/systemd/system/kubelet.service": "[Unit]\nAfter=crio.service",
    }),
  ).toEqual(["crio", "kubelet"])
  expect(
    added({
      [dropIn]: "[Unit]\nAfter=network-online.target store.service",
      [`${QUADLET}/etcd.container`]: "[Container]\nServiceName=store\nNetwork=back.network:ip=10.0.0.2\nPod=base.pod",
      [`${QUADLET}/back.network`]: "[Network]",
      [`${QUADLET}/base.pod`]: "[Pod]",
      [`${QUADLET}/vpn.container`]: "[Install]\nWantedBy=network-online.target",
      [`${QUADLET}/early.container`]: "[Unit]\nBefore=basic.target",
      [`${QUADLET}/web.container`]: "[Unit]\nAfter=store.service\n[Install]\nWantedBy=multi-user.target",
    }),
  ).toEqual(["web"])
})
