/** Entries of the data directory about this host and its workloads, as opposed to the node's identity and the cluster. */
import {
  CATALOG_CACHE_FILE,
  FLOWS_DIRECTORY,
  FORMER_ADDRESSES_FILE,
  TAKEN_ENDPOINTS_FILE,
  TUNNEL_KEY_FILE,
  UNREPORTED_FILE,
  WITHDRAWALS_FILE,
} from "../agent/host/atomic-files.ts"
import { SAVED_WORKLOADS_DIRECTORY } from "../agent/workload/saved-workloads.ts"
import { CONTAINER_FILES_DIRECTORY } from "../plugins/containers/names/container-files.ts"

export const HOST_FILES = [
  TUNNEL_KEY_FILE,
  "tmp",
  CATALOG_CACHE_FILE,
  WITHDRAWALS_FILE,
  UNREPORTED_FILE,
  FORMER_ADDRESSES_FILE,
  FLOWS_DIRECTORY,
  TAKEN_ENDPOINTS_FILE,
  SAVED_WORKLOADS_DIRECTORY,
  CONTAINER_FILES_DIRECTORY,
]
