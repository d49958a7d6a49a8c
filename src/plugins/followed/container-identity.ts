/**
 * Finds the container of an endpoint of `ovl attach --container NAME`. A container keeps its endpoint while it exists,
 * under any name. When it is removed, a new container with its last or its first name takes the endpoint over.
 */
import type { EndpointOwner } from "../../model/endpoints/endpoint.ts"
import type { ContainerManager, FoundContainer } from "./container-managers.ts"

/** Returns the endpoint's container or its successor, or null if neither exists. Throws the manager's errors. */
export async function findFollowed(
  manager: Pick<ContainerManager, "find">,
  { id: name, containerId, formerName }: EndpointOwner,
): Promise<FoundContainer | null> {
  const same = containerId === undefined ? null : await manager.find(containerId)
  if (same) return same
  for (const wanted of formerName === undefined ? [name] : [name, formerName]) {
    const found = await manager.find(wanted)
    // The name is compared, because Docker and Podman also find another container whose id begins with the name.
    if (found?.name === wanted) return found
  }
  return null
}

/**
 * Returns the endpoint's owner, updated for the container that was found. `id` is the container's current name.
 */
export function ownerFor({ formerName, ...owner }: EndpointOwner, found: FoundContainer): EndpointOwner {
  if (found.id === undefined) return owner
  const first = found.id === owner.containerId ? (formerName ?? owner.id) : found.name
  return { ...owner, id: found.name, containerId: found.id, ...(first === found.name ? {} : { formerName: first }) }
}
