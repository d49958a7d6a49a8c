/** The allocation cursor for new networks: the last VNI and the number of the last default subnet. */
export interface NetworksCursor {
  vni: number | null
  subnet: number | null
  /** How many networks exist. */
  count: number
}

export const NEW_NETWORKS_CURSOR: NetworksCursor = { vni: null, subnet: null, count: 0 }
