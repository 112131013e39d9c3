import type { ByteReader, ByteWriter } from './bytes.ts'

export const SITE_ROLES_SINCE = 6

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

/** Layout: the state's index + 1, or 0 for no role, u8 · epoch varint. */
export function writeSiteRole(writer: ByteWriter, role: SiteRole | undefined): void {
  writer.u8(role ? SITE_STATES.indexOf(role.state) + 1 : 0).varint(role?.epoch ?? 0)
}

export function readSiteRole(reader: ByteReader): SiteRole | undefined {
  const [state, epoch] = [SITE_STATES[reader.u8() - 1], reader.varint()]
  return state && { state, epoch }
}
