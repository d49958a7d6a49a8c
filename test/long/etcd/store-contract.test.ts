/** `make test SUITE=etcd`: the store's contract and its property tests on etcd. */
import { afterAll, beforeAll, test } from "bun:test"
import { storeContract } from "../../contract/store.ts"
import { checkProperties, etcdHarness } from "../../contract/store-etcd.ts"
import { NO_ETCD, TestEtcd } from "../../support/etcd.ts"
import { describeUnless } from "../../support/needs.ts"

describeUnless(NO_ETCD)("on one member", () => {
  let etcd: TestEtcd
  beforeAll(async () => {
    etcd = await TestEtcd.start()
  })
  afterAll(() => etcd.close())
  storeContract("etcd", () => etcdHarness(etcd))
  test("behaves like the model, also when it is reopened", () => checkProperties(() => etcdHarness(etcd), 25))
  test("behaves like the model, also when it is reopened with an empty store", () =>
    checkProperties(() => etcdHarness(etcd, true), 25))
})

describeUnless(NO_ETCD)("on three members with client certificates and a password", () => {
  let etcd: TestEtcd
  beforeAll(async () => {
    etcd = await TestEtcd.start({ members: 3, tls: "mutual", auth: true })
  })
  afterAll(() => etcd.close())
  storeContract("etcd", () => etcdHarness(etcd))
})
