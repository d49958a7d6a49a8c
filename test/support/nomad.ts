/** A machine for a real Nomad agent. */
import { writeFileSync } from "node:fs"
import type { TestHost } from "./host.ts"

const CGROUP = `ovl-test-${crypto.randomUUID()}`
/** Control groups outlive the machine, so Nomad sees one of this test as the root of each hierarchy. */
const OWN_CGROUPS = `set -e
for root in $(findmnt -nlo TARGET -t cgroup,cgroup2); do
  mkdir $root/${CGROUP}
  for file in cpuset.cpus cpuset.mems; do [ ! -e $root/$file ] || cat $root/$file >$root/${CGROUP}/$file; done
  mount --bind $root/${CGROUP} $root
done`
/** The agent contacts nothing outside of its machine. */
const AGENT = `data_dir = "/srv/nomad"
disable_update_check = true
server {
  enabled = true
  bootstrap_expect = 1
}
client {
  enabled = true
  cpu_total_compute = 1000
  options {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,vault"
    "driver.allowlist" = "raw_exec"
  }
}
plugin "raw_exec" {
  config { enabled = true }
}`

/** Gives the machine its own control groups and directories, and writes /srv/agent.hcl. */
export function prepareNomad(machine: TestHost): void {
  machine.sh(OWN_CGROUPS)
  machine.sh("for dir in /etc/cni /opt /srv /var/lib; do mount -t tmpfs private $dir; done")
  writeFileSync(machine.file("/srv/agent.hcl"), AGENT)
}

/** Call it when the machine has ended. */
export function removeNomadCgroups(): void {
  Bun.spawnSync(["find", "/sys/fs/cgroup", "-depth", "-type", "d", "-path", `*/${CGROUP}*`, "-delete"])
}
