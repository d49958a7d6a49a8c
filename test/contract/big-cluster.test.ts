/** The contract of a big cluster on a scripted consensus. test/long/etcd runs it on etcd. */
import { bigClusterContract } from "./big-cluster.ts"
import { FIRST, SECOND } from "./big-cluster-fixture.ts"
import { ScriptedCluster } from "./scripted-consensus.ts"

bigClusterContract(async (clock) => {
  const scripted = new ScriptedCluster()
  const members = [FIRST, SECOND].map((id) => scripted.add(id, clock))
  scripted.lead(FIRST)
  return {
    members: members.map(({ engine, replication }) => ({ store: engine, replication })),
    changeLeader: async () => scripted.lead(SECOND),
    async [Symbol.asyncDispose]() {
      for (const { engine } of members) await engine.close()
    },
  }
})
