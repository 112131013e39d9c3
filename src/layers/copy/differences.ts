import { concatBytes, equalBytes } from '../../base/protocol/bytes.ts'
import { keyAfter } from '../../base/protocol/reads/scan.ts'
import { ignoring } from '../../client/calls/rejections.ts'
import { type Batches, mapBatches, mergeByKey } from '../moments/merge.ts'
import type { Endpoint } from './endpoint.ts'
import { bytesOf, piecesOf, type Update } from './updates.ts'

/** A key of the source, with the target's record if there is one. */
interface Pair extends Update {
  stored?: Omit<Update, 'key'> | undefined
}

interface Differences {
  readonly updates: readonly Update[]
  /** All keys below this one have been compared. */
  readonly next: Uint8Array
}

/** Compares the present keys from `start` on. The result is no snapshot. */
export async function* differencesOf(
  source: Endpoint,
  target: Endpoint,
  { start, keep }: { readonly start: Uint8Array; readonly keep: boolean }
): AsyncGenerator<Differences> {
  // A raw scan also has the expired keys whose expiry is not in the history yet.
  const wanted = source.entriesFrom(start, { isRaw: keep })
  for await (const pairs of keep ? lookUp(wanted, target) : merge(wanted, target, start)) {
    for (const piece of piecesOf(pairs)) {
      const updates = piece.filter((pair) => !isEqual(pair, keep))
      yield { updates, next: keyAfter((piece.at(-1) as Pair).key) }
    }
  }
}

function merge(wanted: Batches<Pair>, target: Endpoint, start: Uint8Array): Batches<Pair> {
  const deletes = mapBatches(target.entriesFrom(start), (entries) =>
    entries.map((stored): Pair => ({ key: stored.key, stored }))
  )
  return mergeByKey(wanted, deletes, (pair, { stored }) => {
    pair.stored = stored
  })
}

/** A target that keeps its keys can be far larger than the source, so it is not scanned. */
async function* lookUp(wanted: Batches<Pair>, target: Endpoint): Batches<Pair> {
  for await (const batch of wanted) {
    for (const piece of piecesOf(batch)) {
      const keys = piece.map(({ key }) => concatBytes([target.prefix, key]))
      // If the target's values are much larger than the source's, the piece is written anyway.
      const records = await target.read(keys, bytesOf(piece)).catch(ignoring('too_large'))
      yield piece.map((update, i) => ({ ...update, stored: records?.[i] }))
    }
  }
}

/** Expiry times of two clusters cannot be compared, so a key with a TTL always differs. */
function isEqual({ value, attributes, expiresAt, stored }: Pair, keep: boolean): boolean {
  if (value === undefined || stored?.value === undefined) return false
  return (
    equalBytes(value, stored.value) &&
    (keep || (expiresAt ?? stored.expiresAt) === undefined) &&
    attributes?.isCounter === stored.attributes?.isCounter &&
    attributes?.contentEncoding === stored.attributes?.contentEncoding
  )
}
