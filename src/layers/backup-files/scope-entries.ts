import { concatBytes, utf8 } from '../../base/protocol/bytes.ts'
import { type KeySpan, keyAfter, spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import { MARKER } from '../../client/keys/claim-prefix.ts'
import type { MomentEntry, MomentReader } from '../../client/operations/moments/moment-reader.ts'
import { chunkKeys, type Extent, parseRecord } from '../files/layout.ts'
import { type Batches, itemsOf } from '../moments/merge.ts'
import { batchesOf } from '../moments/scan-batches.ts'
import { descriptorKey } from '../tables/catalogue.ts'
import { keyPrefixOf, type Scope } from './scope.ts'

export interface UnreadChunk {
  readonly key: Uint8Array
}

interface Source {
  /** Leaves out the values that the earlier backup has. */
  readonly changes: MomentReader
  readonly whole: MomentReader
  readonly prefix: Uint8Array
  readonly signal: AbortSignal | undefined
}

/** The files are read once more for each further set of this many extents. */
const EXTENTS_MAX = 200_000

/** Yields the keys from which a table, folder or file can be restored, in key order. */
export async function* entriesOfScope(
  source: Source,
  scope: Scope
): Batches<MomentEntry | UnreadChunk> {
  const { changes, prefix, signal } = source
  const keyOf = (name: string): Uint8Array => concatBytes([prefix, utf8(name)])
  const start = keyOf(keyPrefixOf(scope))
  const span = scope.kind === 'file' ? { start, end: keyAfter(start) } : spanOfPrefix(start)
  yield* batchesOf(changes.key(keyOf(MARKER)), signal)
  // A restore derives the indexes from the rows, so they are not saved.
  if (scope.kind === 'table')
    yield* batchesOf(changes.key(keyOf(descriptorKey(scope.name))), signal)
  else {
    for await (const extent of sortedExtents(() => extentsIn(source, span))) {
      yield [...chunkKeys([extent])].sort().map((key) => ({ key: keyOf(key) }))
    }
  }
  yield* batchesOf(changes.keys(span), signal)
}

async function* extentsIn({ whole, signal }: Source, span: KeySpan): AsyncGenerator<Extent> {
  for await (const { value } of itemsOf(batchesOf(whole.keys(span), signal))) {
    yield* parseRecord(value)?.extents ?? []
  }
}

/** Yields each extent once, ordered by id, and holds at most twice `countMax` in memory. */
export async function* sortedExtents(
  read: () => AsyncIterable<Extent>,
  countMax = EXTENTS_MAX
): AsyncGenerator<Extent> {
  const first = (all: Map<string, number>): Extent[] =>
    [...all].sort(([a], [b]) => (a < b ? -1 : 1)).slice(0, countMax)
  for (let after: string | undefined = ''; after !== undefined;) {
    let sizes = new Map<string, number>()
    for await (const [id, size] of read()) {
      if (id > after) sizes.set(id, size)
      if (sizes.size === 2 * countMax) sizes = new Map(first(sizes))
    }
    const extents = first(sizes)
    yield* extents
    after = extents[countMax - 1]?.[0]
  }
}
