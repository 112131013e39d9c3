import { converted, pair, u8, varint } from '../encoding/layout.ts'

/**
 * From best to worst for a client that has a choice. The order is part of the format.
 * - `source`: the cluster accepts writes.
 * - `cut-off`: it did so last, but the node reaches no majority of partition 0.
 * - `standby`: it follows a source.
 * - `changing`: it is sealed by a command that may still open it, such as a switch.
 * - `replaced`: a switch has handed it over, and nothing is copied to it.
 */
export const SITE_STATES = ['source', 'cut-off', 'standby', 'changing', 'replaced'] as const

/** What a node tells its clients if its cluster is, was or could have a standby. */
export interface SiteRole {
  readonly state: (typeof SITE_STATES)[number]
  /** That of the seal, which orders what different nodes say. 0 if the node has no partition. */
  readonly epoch: number
}

export const REPLACED =
  'a switch has replaced this cluster, so its data is out of date; connect to the new source'

/** The state is stored as its index + 1, or as 0 for no role. */
export const SITE_ROLE = converted(
  pair(u8, varint),
  ([number, epoch]): SiteRole | undefined => {
    const state = SITE_STATES[number - 1]
    return state && { state, epoch }
  },
  (role) => [role ? SITE_STATES.indexOf(role.state) + 1 : 0, role?.epoch ?? 0] as const
)
