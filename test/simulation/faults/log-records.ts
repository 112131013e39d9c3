import type { Random } from '../../../src/base/platform/random.ts'
import { logPositionOf } from '../../../src/core/state/saved-state/meta.ts'
import { CORRECTABLE_BYTES } from '../../../src/core/storage/log/damaged-records.ts'
import { CHECKPOINT, RecordKind } from '../../../src/core/storage/log/log-records.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { type StoredRecord, syncedRecords } from '../../support/simulation/disk-state.ts'
import { DurableStates } from '../../support/simulation/durable-states.ts'

// Damage that costs a node nothing, so that any number of nodes may get it, and no invariant
// exempts them. The node must be down. Each function returns whether it has found a record to
// damage.

const SECTOR_BYTES = [512, 4096] as const

/** Flips a bit in a record of any kind, often in its header. */
export function flipCorrectableBit(node: SimulatedNode, random: Random): boolean {
  const records = syncedRecords(node)
  if (records.length === 0) return false
  const { name, offset, header } = pick(random, records)
  const at =
    offset + random.below(Math.min(header.length, pick(random, [8, 36, CORRECTABLE_BYTES])))
  const [byte = 0] = node.disk.read(name, at, 1)
  node.disk.spoil(name, at, Uint8Array.of(byte ^ (1 << random.below(8))))
  return true
}

/** Overwrites up to a sector of records that a later checkpoint and the flushed state cover. */
export function spoilCoveredSector(node: SimulatedNode, random: Random): boolean {
  const records = syncedRecords(node)
  const states = new DurableStates(node.disk, node.store)
  const isFlushed = ({ header, payload }: StoredRecord): boolean =>
    header.kind === RecordKind.checkpoint &&
    CHECKPOINT.decode(payload).every(({ group, replica, last }) => {
      const meta = states.meta(group)
      const flushed = meta === undefined || meta.role === 'guest' ? 0 : logPositionOf(meta).index
      return replica === 0 || last <= flushed
    })
  const covered = records.slice(0, Math.max(0, records.findLastIndex(isFlushed)))
  if (covered.length === 0) return false
  const { name, offset, header } = pick(random, covered)
  const last = covered.findLast((one) => one.name === name) as StoredRecord
  const from = offset + random.below(header.length)
  const length = Math.min(pick(random, SECTOR_BYTES), last.offset + last.header.length - from)
  node.disk.spoil(name, from, random.below(2) === 0 ? new Uint8Array(length) : random.bytes(length))
  return true
}
