import type { PageEntry } from '../../../base/platform/state-store.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import { GROUPS } from '../../../base/protocol/cluster/log-change.ts'
import { GROUPS_MAX } from '../../../base/protocol/cluster/map.ts'
import { u8, varint } from '../../../base/protocol/encoding/layout.ts'
import { struct } from '../../../base/protocol/encoding/struct.ts'
import { type GroupId, type LogId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import {
  decodeConfiguration,
  decodeSnapshotMetadata,
  encodeSnapshotMetadata,
  NESTED_SNAPSHOT
} from '../../raft/codec.ts'
import type { SnapshotMetadata } from '../../raft/types.ts'
import { type Guest, LOG_POSITION, type LogLayout } from '../../state/log/log-layout.ts'
import { IntegrityCheck } from '../../state/saved-state/integrity-check.ts'
import { logPositionOf, type Meta } from '../../state/saved-state/meta.ts'

/** Describes a snapshot. Its rows are those of `groups`, in that order. */
export interface Manifest extends SnapshotMetadata {
  /** In ascending order. */
  readonly groups: readonly GroupId[]
  readonly layout: Pick<LogLayout, 'epoch' | 'lastSplit'> | undefined
}

/** A manifest without a layout is just Raft's metadata, whose first byte is never 0. */
const WITH_LAYOUT = struct({
  zero: u8,
  metadata: NESTED_SNAPSHOT,
  layout: struct({ epoch: varint, lastSplit: LOG_POSITION }),
  groups: GROUPS
})

export function encodeManifest({ layout, groups, ...metadata }: Manifest): Uint8Array {
  if (layout === undefined) return encodeSnapshotMetadata(metadata)
  return WITH_LAYOUT.encode({ zero: 0, metadata, layout, groups })
}

/** `log` is the id of the snapshot's log. Throws Malformed. */
export function decodeManifest(log: LogId, input: Uint8Array): Manifest {
  if (input[0] !== 0) return { ...decodeSnapshotMetadata(input), groups: [log], layout: undefined }
  const { metadata, layout, groups } = WITH_LAYOUT.decode(input)
  const isValid = (group: GroupId, i: number): boolean =>
    group > (groups[i - 1] ?? SYSTEM_GROUP) && group < GROUPS_MAX
  if (!groups.includes(log) || !groups.every(isValid))
    throw new Malformed('the snapshot has an invalid list of partitions')
  return { ...metadata, groups, layout }
}

/**
 * Checks the hashes of a snapshot's rows, and that they are the state which its manifest describes.
 * Both sides use it, so that disk damage cannot spread. A group's rows may come in any order: its
 * hashes are sums, which a missing or repeated row changes.
 */
export class SnapshotCheck {
  readonly #log: LogId
  readonly #manifest: Manifest
  readonly #metas = new Map<GroupId, Meta>()
  #check = new IntegrityCheck()

  constructor(log: LogId, manifest: Manifest) {
    this.#log = log
    this.#manifest = manifest
  }

  /** Returns the damage found. */
  add(entries: readonly PageEntry[], isLast: boolean): Malformed | undefined {
    try {
      for (const entry of entries) this.#addRow(entry)
      if (isLast) this.#finish()
      return undefined
    } catch (error) {
      if (error instanceof Malformed) return error
      throw error
    }
  }

  #addRow([key, value, verified]: PageEntry): void {
    if (key.length === 0) {
      this.#endGroup()
      if (this.#metas.size === this.#manifest.groups.length)
        throw new Malformed('too many partitions')
      return
    }
    if (verified === 'record') this.#check.countKey(value)
    else this.#check.add(key, value)
  }

  #endGroup(): void {
    const group = this.#manifest.groups[this.#metas.size] as GroupId
    this.#metas.set(group, this.#check.finish())
    if (group === SYSTEM_GROUP && !this.#check.hasClusterMap)
      throw new Malformed('the cluster map is missing')
    this.#check = new IntegrityCheck()
  }

  #finish(): void {
    this.#endGroup()
    const host = this.#metas.get(this.#log)
    if (host === undefined || host.role === 'guest') throw new Malformed('the host is missing')
    decodeConfiguration(host.configuration)
    const { index, term } = logPositionOf(host)
    if (index !== this.#manifest.index || term !== this.#manifest.term)
      throw new Malformed('the state is not at the position of the snapshot')
    const guests = host.role?.guests ?? []
    const isPresent = (guest: Guest): boolean => {
      const meta = this.#metas.get(guest.group)
      return meta?.role === 'guest' && meta.index === guest.index
    }
    if (guests.length + 1 !== this.#manifest.groups.length || !guests.every(isPresent))
      throw new Malformed('the partitions are not those of the log')
  }
}
