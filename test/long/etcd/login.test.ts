/** TLS, client certificates and passwords for etcd, and where secrets must not appear. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { TestNode } from "../../support/cluster.ts"
import { ETCD_LOGIN, NO_ETCD } from "../../support/etcd.ts"
import {
  type EtcdSite,
  healthy,
  joinWords,
  refusal,
  reports,
  startEtcdSite,
  storeAt,
} from "../../support/etcd-servers.ts"
import { describeUnless, NOT_ROOT } from "../../support/needs.ts"

describeUnless(NOT_ROOT, NO_ETCD)("etcd with client certificates and a login", () => {
  let site: EtcdSite
  let s1: TestNode
  let s2: TestNode
  let passwordFile: string
  let options: Record<string, string | undefined>

  const wordsWith = (changes: typeof options = {}) => [
    ...storeAt("/ovl"),
    ...Object.entries({ ...options, ...changes }).flatMap(([name, value]) => (value ? `--store-${name}=${value}` : [])),
  ]

  beforeAll(async () => {
    site = await startEtcdSite(["s1", "s2"], { tls: "mutual", auth: true })
    ;[s1, s2] = site.cluster.nodes as [TestNode, TestNode]
    passwordFile = join(site.cluster.scratch, "password")
    writeFileSync(passwordFile, `${ETCD_LOGIN.password}\n`)
    options = { ...site.etcd.files, user: ETCD_LOGIN.name, "password-file": passwordFile }
  })
  afterAll(() => site[Symbol.asyncDispose]())

  test("a first start with wrong settings fails, and says why", () => {
    const { ca, key } = site.etcd.files
    const none = undefined
    const cases = [
      ["6 etcd_unreachable", { ca: none }],
      ["6 etcd_unreachable", { cert: none, key: none }],
      ["6 etcd_unreachable", { ca: none, cert: none, key: none }],
      ["1 etcd_refused", { user: none, "password-file": none }],
      ["1 etcd_refused", { "password-file": ca }],
      ["2 option_value_invalid", { ca: passwordFile }],
      ["2 option_value_invalid", { key: passwordFile }],
      ["2 option_value_invalid", { cert: ca }],
      ["2 option_missing", { "password-file": none }],
      ["3 file_not_found", { key: `${key}.missing` }],
    ] as const
    const results = cases.map(([, changes]) => s1.try(["serve", ...wordsWith(changes), "--json"]))
    expect(results.map(refusal)).toEqual(cases.map(([expected]) => expected))
    expect(results.map(({ stderr }) => stderr).join()).not.toContain(ETCD_LOGIN.password)
  })

  test("the password comes from a file or a variable, and no output has it", async () => {
    await s1.serve({ extra: [...wordsWith(), "--verbose"] })
    const env = { OVL_STORE_PASSWORD: ETCD_LOGIN.password }
    await s2.launch(joinWords(s2, s1, [...wordsWith({ "password-file": undefined }), "--verbose"]), { env })
    s2.ovl("network create red")
    s2.ovl("run -d --network red --name web")
    const root = join(site.cluster.scratch, "image")
    s1.ovl(["install", "serve", "--root", root, ...wordsWith()], { env })
    const unit = readFileSync(join(root, "etc/systemd/system/ovl.service"), "utf8")
    expect(unit).toContain(`--store-password-file=${passwordFile}`)
    const outputs = [s1, s2].flatMap((node) => [
      ...["status --json", "metrics", "config show", "raft ls --json"].map((line) => node.ovl(line, { env })),
      node.machine.run("ps axww"),
      node.daemon!.stderr,
      readFileSync(join(node.dataDir, "node.json"), "utf8"),
    ])
    expect([unit, s2.exec("web", "env"), ...outputs].join("\n")).not.toContain(ETCD_LOGIN.password)
  })

  test("a changed password is reported, and its file is read again", async () => {
    await s2.stop()
    await s1.stop()
    writeFileSync(passwordFile, "outdated\n")
    await s1.resume({ extra: wordsWith() })
    await reports(s1, "etcd_refused")
    writeFileSync(passwordFile, ETCD_LOGIN.password)
    await reports(s1, "voter_lost")
    s1.ovl("node rm s2")
    await healthy(s1)
  })
})
