import { afterAll, expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { storedSubnets } from "./stored-subnets.ts"

const scratch = mkdtempSync(join(tmpdir(), "ovl-subnets-"))
afterAll(() => rmSync(scratch, { recursive: true }))

function subnetsOf(files: Record<string, string>, dockerRoot: string | null = null): string[] {
  const root = mkdtempSync(join(scratch, "root-"))
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), text)
  }
  return storedSubnets(dockerRoot, root)
}

const STORE = "network/files/local-kv.db"
const BRIDGE = '\0\0{"AddressIPv4":"172.18.0.1/16","AddressIPv6":"fd00:1::1/64"}\0'

test("reads Docker's bridges and the pools of its other networks", () => {
  const pool = (Pool: string) =>
    JSON.stringify({ ipamV4Info: JSON.stringify([{ IPAMData: JSON.stringify({ Pool }) }]) })
  const store = [BRIDGE, ...["172.19.4.0/24", "0.0.0.0/0", "1.2.3/8", "10.0.0.0/99"].map(pool)].join("\0")
  expect(subnetsOf({ [`var/lib/docker/${STORE}`]: store })).toEqual(["172.18.0.0/16", "fd00:1::/64", "172.19.4.0/24"])
})

test.each([
  ["etc/docker/daemon.json", '{\n  "data-root": "/srv/d"\n}'],
  ["etc/default/docker", 'DOCKER_OPTS="--data-root /srv/d"'],
  ["etc/systemd/system/docker.service.d/root.conf", "ExecStart=/usr/bin/dockerd --data-root=/srv/d -H fd://"],
])("finds Docker's data directory in %s", (path, text) => {
  expect(subnetsOf({ [`srv/d/${STORE}`]: BRIDGE })).toEqual([])
  expect(subnetsOf({ [`srv/d/${STORE}`]: BRIDGE, [path]: text })).toContain("172.18.0.0/16")
})

test("reads the networks of Podman, of netavark and of CNI", () => {
  const files = {
    "etc/containers/networks/a.json": '{ "subnets": [{ "subnet": "172.18.0.0/24", "gateway": "172.18.0.1" }] }',
    "etc/cni/net.d/b.conflist": '{"ipam":{"ranges":[[{"subnet":"172.19.0.0/24"}]]}}',
    "etc/containers/containers.conf": '[network]\nnetwork_config_dir = "/srv/networks"',
    "srv/networks/c.json": '{"subnets":[{"subnet":"172.20.0.0/24"}]}',
  }
  expect(subnetsOf(files)).toEqual(["172.18.0.0/24", "172.19.0.0/24", "172.20.0.0/24"])
})
