import type { BackupRecord, Content } from '../../base/protocol/backup/records.ts'
import { ByteReader, equalBytes } from '../../base/protocol/bytes.ts'
import { shiftedExpiry } from '../../base/protocol/history/dates.ts'
import type { ScanEntry } from '../../base/protocol/reads/scan.ts'
import type { MomentReader } from '../../client/operations/moments/moment-reader.ts'
import { type Batches, mapBatches } from './merge.ts'
import { batchesOf } from './scan-batches.ts'

export type Page = Extract<BackupRecord, { readonly type: 'page' }>

/** Yields the pages of a Redis value in order, and nothing for any other key. */
export async function* pagesOf(
  reader: MomentReader,
  { key, attributes }: Pick<Page & Content, 'key' | 'attributes'>,
  signal: AbortSignal | undefined
): Batches<Page> {
  const pageSet = attributes?.pageSet
  if (!pageSet) return
  const pageOf = (entry: ScanEntry): Page => {
    const number = new ByteReader(entry.key)
    const page = number.u32() * 2 ** 32 + number.u32()
    return { type: 'page', key, pageSet, page, value: entry.value }
  }
  yield* mapBatches(batchesOf(reader.pages(key, pageSet), signal), (all) => all.map(pageOf))
}

/** Converts the expiry times in the head of a Redis value. */
export type ShiftHead = (head: Uint8Array, byMs: number) => Uint8Array

/** Converts expiry times from the cluster time of one cluster to that of another. */
export function shiftedContent<T extends Content>(
  content: T,
  byMs: number,
  shiftHead: ShiftHead = (head) => head
): T {
  if (byMs === 0) return content
  const { expiresAt, attributes, value } = content
  return {
    ...content,
    value: attributes?.pageSet === undefined ? value : shiftHead(value, byMs),
    expiresAt: expiresAt === undefined ? undefined : shiftedExpiry(expiresAt, byMs)
  }
}

/** Ignores the id of a page set, because a restored or copied collection gets a new one. */
export function hasSameContent(saved: Content, stored: Content): boolean {
  const [a, b] = [saved.attributes, stored.attributes]
  return (
    equalBytes(saved.value, stored.value) &&
    saved.expiresAt === stored.expiresAt &&
    a?.isCounter === b?.isCounter &&
    a?.contentEncoding === b?.contentEncoding &&
    a?.pageSet?.length === b?.pageSet?.length
  )
}
