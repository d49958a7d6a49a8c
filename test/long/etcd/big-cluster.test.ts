/** `make test SUITE=etcd`: the contract of a big cluster on etcd. */
import { afterAll, beforeAll } from "bun:test"
import { bigClusterContract } from "../../contract/big-cluster.ts"
import { FIRST, SECOND } from "../../contract/big-cluster-fixture.ts"
import { EtcdServers } from "../../contract/store-etcd.ts"
import { NO_ETCD, TestEtcd } from "../../support/etcd.ts"
import { describeUnless } from "../../support/needs.ts"
import { until } from "../../support/wait.ts"

describeUnless(NO_ETCD)("on etcd", () => {
  let etcd: TestEtcd
  beforeAll(async () => {
    etcd = await TestEtcd.start()
  })
  afterAll(() => etcd.close())

  bigClusterContract(async (clock) => {
    const servers = new EtcdServers(etcd)
    const first = await servers.start(FIRST, { clock })
    const second = await servers.start(SECOND, { clock })
    return {
      members: [first, second],
      async changeLeader() {
        await first.replication.transfer(SECOND)
        await until(() => second.store.status().leader, "the second server leads")
      },
      [Symbol.asyncDispose]: () => servers[Symbol.asyncDispose](),
    }
  })
})
