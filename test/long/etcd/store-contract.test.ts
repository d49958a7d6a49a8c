/** The store's contract on etcd. */
import { afterAll, beforeAll } from "bun:test"
import { storeContract } from "../../contract/store.ts"
import { etcdHarness } from "../../contract/store-etcd.ts"
import { NO_ETCD, TestEtcd } from "../../support/etcd.ts"
import { describeUnless } from "../../support/needs.ts"

describeUnless(NO_ETCD)("on one member", () => {
  let etcd: TestEtcd
  beforeAll(async () => {
    etcd = await TestEtcd.start()
  })
  afterAll(() => etcd.close())
  storeContract("etcd", () => etcdHarness(etcd))
})

describeUnless(NO_ETCD)("on three members with client certificates and a password", () => {
  let etcd: TestEtcd
  beforeAll(async () => {
    etcd = await TestEtcd.start({ members: 3, tls: "mutual", auth: true })
  })
  afterAll(() => etcd.close())
  storeContract("etcd", () => etcdHarness(etcd))
})
