/** Names of a container for DNS, from the arguments that runtimes pass to CNI plugins. */

const NOMAD_ID_CHARS = 8
/** The container's host name; only nerdctl passes it. */
export const NERDCTL_HOSTNAME = "NERDCTL_CNI_DHCP_HOSTNAME"
/** ctr puts containerd's namespace before the name of a container. */
const DEFAULT_NAMESPACE = /^default-/

export interface ContainerNames {
  /** Candidates for the workload's name, in order of preference. */
  names: string[]
  /** Shared with others: all allocations of a Nomad group answer to the group's name. */
  aliases: string[]
}

/**
 * Kubernetes and Podman: `<pod>`, also as `<pod>.<namespace>`. Nomad: `<group>-<allocation>`, also as `<group>` and
 * `<group>.<job>`. nerdctl: the host name. Others: the container's id, if it is short enough for a name.
 */
export function namesOf(args: ReadonlyMap<string, string>, containerId: string): ContainerNames {
  const [pod, namespace] = [args.get("K8S_POD_NAME"), args.get("K8S_POD_NAMESPACE")]
  if (pod) {
    const qualified = namespace ? [`${pod}.${namespace}`] : []
    return { names: [pod, ...qualified], aliases: qualified }
  }
  const [job, group, allocation] = [args.get("NOMAD_JOB_ID"), args.get("NOMAD_GROUP_NAME"), args.get("NOMAD_ALLOC_ID")]
  if (!group || !allocation)
    return { names: [args.get(NERDCTL_HOSTNAME) || containerId.replace(DEFAULT_NAMESPACE, "")], aliases: [] }
  return {
    names: [`${group}-${allocation.slice(0, NOMAD_ID_CHARS)}`],
    aliases: job ? [group, `${group}.${job}`] : [group],
  }
}
