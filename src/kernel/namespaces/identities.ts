/** Identifies network namespaces by their device and inode, which tell whether a path still names the same one. */
import { tryOr } from "../../base/errors.ts"
import { IDENTIFIED_NAMESPACES_MAX } from "../observe/workload-interfaces.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { listPids } from "../../linux/process/descriptors.ts"
import { isNamespace, type NamespaceId, namespaceId, namespaceIdAt } from "../../linux/namespaces.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"

export class NamespaceIdentities {
  /** The namespace's identity for each path that `identify` has found to be a network namespace. */
  private readonly identified = new Map<NamespacePath, string>()

  identify(netns: NamespacePath): string | null {
    if (netns === HOST_NAMESPACE) return idText(namespaceId())
    const known = this.identified.get(netns)
    const found = nullOnErrno(["EACCES"], () => namespaceIdAt(netns))
    const id = found && idText(found)
    // An unchanged inode is still the same namespace, so the check of its type is skipped.
    if (id !== null && id === known) return id
    this.identified.delete(netns)
    if (id === null || !isNamespace(netns)) return null
    if (this.identified.size >= IDENTIFIED_NAMESPACES_MAX) this.identified.clear()
    this.identified.set(netns, id)
    return id
  }
}

/** Returns a process of each network namespace that has one, by the identity of the namespace. */
export function namespaceHolders(): ReadonlyMap<string, number> {
  const holders = new Map<string, number>()
  for (const pid of listPids()) {
    const id = tryOr(null, () => namespaceIdAt(`/proc/${pid}/ns/net`))
    if (id) holders.getOrInsert(idText(id), pid)
  }
  return holders
}

function idText({ dev, ino }: NamespaceId): string {
  return `${dev}:${ino}`
}
