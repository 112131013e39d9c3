import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { NO_BYTES, unlessMalformed } from '../../../base/protocol/bytes.ts'
import { decodeRecord, HASH_BYTES, type KeyRecord } from '../../../base/protocol/keys/record.ts'
import { encodeRecord } from '../../state/keys/keys.ts'
import { isPlaceholder, markAsPlaceholder } from '../../state/rows/lost-record.ts'
import type { LostValue } from '../../state/rows/quarantine.ts'
import { dataKey, keyText } from '../../state/rows/row-keys.ts'
import type { FlushedRows } from '../../storage/cache/flushed-rows.ts'
import { type IndexedFields, visitIndexes } from './key-indexes.ts'
import { agreedHead } from './loss-agreement.ts'

/** Describes the damaged record of `rowKey` as far as it is proven or agreed. */
export function lostValueAt(rows: FlushedRows, rowKey: Uint8Array): LostValue {
  const large = rows.head(rowKey)
  if (large && readableRecord(large.head)) return { rowKey, isProven: true, ...large }
  const head = agreedHead(rows, rowKey)
  return { rowKey, isProven: false, isAgreed: head !== undefined, head, length: head?.length ?? 0 }
}

/**
 * Gives the values without a head one with which a write can replace them. The expiry, the lease
 * and the pages come from the indexes, which are proven intact, so that the write removes those
 * rows too. The revisions come from the damaged record if they are possible. Otherwise the only
 * voter marks the head as a placeholder. `counter` is that of the partition.
 */
export function* withRebuiltHeads(
  rows: FlushedRows,
  values: readonly LostValue[],
  { counter, isAlone }: { readonly counter: number; readonly isAlone: boolean }
): Coroutine<readonly LostValue[]> {
  const unproven = values.filter(({ head }) => head === undefined)
  if (unproven.length === 0) return values
  const fields = new Map<string, IndexedFields>(unproven.map(({ rowKey }) => [keyText(rowKey), {}]))
  yield* visitIndexes(rows, (key, found) => {
    const known = fields.get(keyText(dataKey(key)))
    if (known !== undefined) Object.assign(known, found)
  })
  return values.map((value) => {
    const { rowKey } = value
    const [indexed, damaged] = [fields.get(keyText(rowKey)), rows.get(rowKey)?.value]
    if (indexed === undefined || damaged === undefined) return value
    const revisions = revisionsIn(damaged, counter)
    const record = {
      value: NO_BYTES,
      revision: counter,
      created: counter,
      ...revisions,
      ...indexed
    }
    const head = encodeRecord(rowKey, record).slice()
    head.fill(0, 0, HASH_BYTES).set(damaged.subarray(0, HASH_BYTES))
    if (isAlone && revisions === undefined) markAsPlaceholder(head)
    return { ...value, head, length: head.length }
  })
}

function revisionsIn(damaged: Uint8Array, counter: number) {
  const { revision = 0, created = 0 } = readableRecord(damaged) ?? {}
  const isPossible = created > 0 && created <= revision && revision <= counter
  return isPossible ? { revision, created } : undefined
}

function readableRecord(bytes: Uint8Array): KeyRecord | undefined {
  return unlessMalformed(() => (isPlaceholder(bytes) ? undefined : decodeRecord(bytes)))
}
