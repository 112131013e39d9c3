import type { BackupRecord, Content } from '../../../base/protocol/backup/records.ts'
import { compareBytes, equalBytes, utf8 } from '../../../base/protocol/bytes.ts'
import {
  type KeySpan,
  keyAfter,
  prefixedSpan,
  type ScanEntry,
  spanOfPrefix
} from '../../../base/protocol/reads/scan.ts'
import { MARKER } from '../../../client/keys/claim-prefix.ts'
import { mapConcurrently } from '../../files/window.ts'
import { rename, type Selection } from '../../loading/selection.ts'
import type { LocatedStore } from '../../loading/stores/locate.ts'
import type { Page } from '../../moments/contents.ts'
import { type Batches, itemsOf, mapBatches, mergeByKey } from '../../moments/merge.ts'
import { isRestored } from '../../moments/record-kinds.ts'
import type { MomentSource, RevisedPut } from './moment-source.ts'

/** A key as it was, as it is, or both. */
export interface KeyPair {
  readonly key: Uint8Array
  /** Has the key's former name if the restore renames it. */
  readonly saved?: RevisedPut
  /** Lacks its value. */
  stored?: ScanEntry | undefined
}

export interface Comparison {
  readonly selection: Selection
  /** Their keys are left out, because their layers compare them. */
  readonly stores: readonly LocatedStore[]
  readonly past: MomentSource
  /** Cluster time in Unix ms. A saved key that has expired by then counts as absent. */
  readonly time: number
  /** Marks leased keys, and leaves out all values. */
  scanStored(span: KeySpan): Batches<ScanEntry>
  isStored(key: Uint8Array, content: Content): Promise<boolean>
  /** Returns a recent moment of the target, because only a moment's pages can be read. */
  present(): Promise<MomentSource>
}

const READS_IN_FLIGHT_MAX = 128

/**
 * Yields the plain keys that differ from those of the past moment, in order. It reads the present
 * value only of a key that existed then, and was written since.
 */
export async function* differencesOf(comparison: Comparison): Batches<KeyPair> {
  for (const span of plainSpans(comparison)) {
    for await (const pairs of pairsIn(comparison, span)) {
      const changed = pairs.filter((one) => isRestored(one.stored ?? one) && !isUnwritten(one))
      const equal = new Set<KeyPair>()
      const ifStored = async (pair: Both) =>
        (await comparison.isStored(pair.key, pair.saved)) && pair
      const rewritten = changed.filter(hasBoth)
      for await (const pair of mapConcurrently(rewritten, READS_IN_FLIGHT_MAX, ifStored))
        if (pair && (await hasSamePages(comparison, pair))) equal.add(pair)
      yield changed.filter((pair) => !equal.has(pair))
    }
  }
}

/** Yields the records that give the keys their past content. */
export async function* recordsOf(
  past: MomentSource,
  differences: Batches<KeyPair>
): Batches<BackupRecord> {
  for await (const pairs of differences) {
    const records: BackupRecord[] = []
    for (const { key, saved } of pairs) {
      if (saved?.attributes?.pageSet) {
        yield records.splice(0)
        yield* mapBatches(past.pages(saved), (pages) => pages.map((page) => ({ ...page, key })))
      }
      records.push(saved === undefined ? { type: 'delete', key } : { ...saved, key })
    }
    yield records
  }
}

/** The gaps between the keys of the stores, relative to the prefixes of the selection. */
function* plainSpans({ selection, stores }: Comparison): Generator<KeySpan> {
  if (stores.some(({ from }) => from !== '')) return
  const owned = stores.flatMap(({ target, layer }) => {
    const keyOf = (name: string): Uint8Array => utf8(target + name).subarray(selection.to.length)
    const marker = { start: keyOf(MARKER), end: keyAfter(keyOf(MARKER)) }
    return [marker, ...layer.sections.map((section) => spanOfPrefix(keyOf(section)))]
  })
  let start: Uint8Array = new Uint8Array(0)
  for (const span of owned.sort((a, b) => compareBytes(a.start, b.start))) {
    if (compareBytes(start, span.start) < 0) yield { start, end: span.start }
    if (span.end === undefined) return
    if (compareBytes(start, span.end) < 0) start = span.end
  }
  yield { start, end: undefined }
}

function pairsIn(comparison: Comparison, span: KeySpan): Batches<KeyPair> {
  const { selection, past, time, scanStored } = comparison
  const before = mapBatches(past.scan(prefixedSpan(selection.from, span)), (puts) =>
    puts
      .filter(({ expiresAt }) => expiresAt === undefined || expiresAt > time)
      .map((saved): KeyPair => ({ key: rename(saved.key, selection), saved }))
  )
  const now = mapBatches(scanStored(prefixedSpan(selection.to, span)), (entries) =>
    entries.map((stored): KeyPair => ({ key: stored.key, stored }))
  )
  return mergeByKey(before, now, (pair, { stored }) => {
    pair.stored = stored
  })
}

type Both = KeyPair & { readonly saved: RevisedPut; readonly stored: ScanEntry }

const hasBoth = (pair: KeyPair): pair is Both =>
  pair.saved !== undefined && pair.stored !== undefined

/** Every write of a value or a page gives its key a new revision. */
const isUnwritten = ({ key, saved, stored }: KeyPair): boolean =>
  saved !== undefined &&
  saved.revision === stored?.revision &&
  saved.expiresAt === stored?.expiresAt &&
  equalBytes(saved.key, key)

async function hasSamePages(comparison: Comparison, { saved, stored }: Both): Promise<boolean> {
  if (!saved.attributes?.pageSet) return true
  const present = await comparison.present()
  if ((await present.get(stored.key))?.revision !== stored.revision) return false
  const others = itemsOf(present.pages(stored))
  try {
    for await (const { page, value } of itemsOf(comparison.past.pages(saved))) {
      const other: Page | undefined = (await others.next()).value
      if (other?.page !== page || !equalBytes(other.value, value)) return false
    }
    return (await others.next()).done === true
  } finally {
    await others.return(undefined)
  }
}
