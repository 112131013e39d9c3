import { anyCount, list, pair, type ValueOf } from '../../../base/protocol/encoding/layout.ts'
import { struct } from '../../../base/protocol/encoding/struct.ts'
import { DATA_CODEC, type DataOperation } from '../../../base/protocol/keys/operation.ts'
import {
  NO_PAGES,
  PAGE_CHANGES,
  PAGE_SET,
  type PageChange,
  type PageSet
} from '../../../base/protocol/redis/pages.ts'

/** As much of a large write as a replica applies at a time. Its writes have no page changes. */
export type Chunk = ValueOf<typeof CHUNK>
export const CHUNK = struct({
  writes: list(anyCount, DATA_CODEC),
  pages: list(anyCount, pair(PAGE_SET, PAGE_CHANGES))
})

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
