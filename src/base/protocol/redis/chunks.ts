import { ByteReader, ByteWriter } from '../bytes.ts'
import { DATA_CODEC, type DataOperation } from '../key-operation.ts'
import {
  NO_PAGES,
  type PageChange,
  type PageSet,
  readPageChanges,
  readPageSet,
  writePageChanges,
  writePageSet
} from './pages.ts'

/** As much of a large write as a replica applies at a time. Its writes have no page changes. */
export interface Chunk {
  readonly writes: readonly DataOperation[]
  readonly pages: readonly (readonly [PageSet, readonly PageChange[]])[]
}

interface OpenChunk extends Chunk {
  readonly writes: DataOperation[]
  readonly pages: (readonly [PageSet, PageChange[]])[]
  rows: number
}

/** Reading or writing this many bytes takes about as long as changing one more small row. */
const ROW_BYTES = 8 * 1024

/**
 * Splits writes into chunks that each take as long as changing `rowsMax` small rows.
 * `replacedBytes` returns the size of the value that the write with an index replaces.
 */
export function splitIntoChunks(
  writes: readonly DataOperation[],
  replacedBytes: (at: number) => number,
  rowsMax: number
): readonly Chunk[] {
  const chunks: OpenChunk[] = []
  const withRoom = (bytes: number): OpenChunk => {
    if ((chunks.at(-1)?.rows ?? rowsMax) >= rowsMax) chunks.push({ writes: [], pages: [], rows: 0 })
    const chunk = chunks.at(-1) as OpenChunk
    chunk.rows += 1 + Math.floor(bytes / ROW_BYTES)
    return chunk
  }
  for (const [at, write] of writes.entries()) {
    const put = write.type === 'put' ? write : undefined
    const bare = put?.paged ? { ...put, paged: { ...put.paged, pages: NO_PAGES } } : write
    withRoom(replacedBytes(at) + (put?.value.length ?? 0)).writes.push(bare)
    const { pageSet = '', pages = NO_PAGES } = put?.paged ?? {}
    for (const change of pages) {
      const chunk = withRoom(change.bytes?.length ?? 0)
      const last = chunk.pages.at(-1)
      if (last?.[0] === pageSet) last[1].push(change)
      else chunk.pages.push([pageSet, [change]])
    }
  }
  return chunks
}

/** Layout: count, writes · count, for each: page set, page changes. */
export function encodeChunk({ writes, pages }: Chunk): Uint8Array {
  const writer = new ByteWriter().varint(writes.length)
  for (const write of writes) DATA_CODEC.write(writer, write)
  writer.varint(pages.length)
  for (const [pageSet, changes] of pages) {
    writePageSet(writer, pageSet)
    writePageChanges(writer, changes)
  }
  return writer.finish()
}

/** Returns views into `bytes`. Throws Malformed. */
export function decodeChunk(bytes: Uint8Array): Chunk {
  const reader = new ByteReader(bytes)
  const writes = reader.list(reader.remaining, () => DATA_CODEC.read(reader))
  const pages = reader.list(
    reader.remaining,
    () => [readPageSet(reader), readPageChanges(reader)] as const
  )
  reader.end()
  return { writes, pages }
}
