import { indexOfFirst } from '../../base/platform/binary-search.ts'
import { LruMap } from '../../base/platform/lru-map.ts'
import type { BackupRecord } from '../../base/protocol/backup/records.ts'
import { compareBytes, equalBytes } from '../../base/protocol/bytes.ts'
import { type KeySpan, spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import { isWithin } from '../../base/protocol/reads/watch.ts'
import {
  BackupReader,
  type BlockPosition,
  type ByteSource,
  mergeChain,
  readBlockAt
} from '../backup-files/file-reader.ts'
import { type Batches, itemsOf, mapBatches } from '../moments/merge.ts'
import { type Put, prefixOfMarker, type RestoreSource, readMarkers } from './restore-source.ts'

interface Block {
  readonly source: ByteSource
  readonly position: BlockPosition
  readonly firstKey: Uint8Array
  readonly lastKey: Uint8Array
}

const CACHED_BLOCKS_MAX = 32

/**
 * Reads any key or range of a chain of backups. It keeps the first and last key of each block in
 * memory. Methods reject with InvalidBackup.
 */
export class IndexedBackup implements RestoreSource {
  /** The users in each file of the chain. */
  readonly users: (Uint8Array | undefined)[] = []
  readonly #files: Block[][] = []
  readonly #markedPrefixes = new Set<string>()
  readonly #cache = new LruMap<Block, Promise<BackupRecord[]>>(CACHED_BLOCKS_MAX)

  /** Reads and checks all files of the chain, which begins with the oldest. */
  static async open(
    chain: readonly ByteSource[],
    onProgress?: (bytes: number) => void
  ): Promise<IndexedBackup> {
    const backup = new IndexedBackup()
    for (const source of chain) await backup.#add(source, onProgress)
    return backup
  }

  markers(): Promise<Map<string, string>> {
    return readMarkers(this, this.#markedPrefixes)
  }

  scan(span: KeySpan): Batches<BackupRecord> {
    return mergeChain(this.#files.map((blocks) => recordsIn(blocks, span)))
  }

  puts(prefix: Uint8Array): AsyncGenerator<Put> {
    const records = this.scan(spanOfPrefix(prefix))
    return itemsOf(mapBatches(records, (batch) => batch.filter((one) => one.type === 'put')))
  }

  async get(key: Uint8Array): Promise<Put | undefined> {
    for (const blocks of this.#files.toReversed()) {
      const block = blocks[firstFrom(blocks, key, ({ lastKey }) => lastKey)]
      if (block === undefined || compareBytes(block.firstKey, key) > 0) continue
      const records = await this.#cached(block)
      const record = records[firstFrom(records, key, (one) => one.key)]
      if (record === undefined || !equalBytes(record.key, key)) continue
      return record.type === 'put' ? record : undefined
    }
    return undefined
  }

  async #add(source: ByteSource, onProgress?: (bytes: number) => void): Promise<void> {
    const reader = await BackupReader.open(source)
    const blocks: Block[] = []
    let { position } = reader
    for await (const records of reader.records()) {
      const [firstKey, lastKey] = [records[0]?.key.slice(), records.at(-1)?.key.slice()]
      if (firstKey && lastKey) blocks.push({ source, position, firstKey, lastKey })
      for (const { key } of records) this.#noteMarker(key)
      onProgress?.(reader.bytesRead - position.offset)
      position = reader.position
    }
    this.#files.push(blocks)
    this.users.push(reader.users)
  }

  #noteMarker(key: Uint8Array): void {
    const prefix = prefixOfMarker(key)
    if (prefix !== undefined) this.#markedPrefixes.add(prefix)
  }

  #cached(block: Block): Promise<BackupRecord[]> {
    return this.#cache.getOrCreate(block, () => readBlockAt(block.source, block.position))
  }
}

async function* recordsIn(blocks: readonly Block[], span: KeySpan): Batches<BackupRecord> {
  for (let i = firstFrom(blocks, span.start, ({ lastKey }) => lastKey); i < blocks.length; i++) {
    const { source, position, firstKey } = blocks[i] as Block
    if (span.end !== undefined && compareBytes(firstKey, span.end) >= 0) return
    yield (await readBlockAt(source, position)).filter(({ key }) => isWithin(key, span))
  }
}

/** Returns the index of the first item whose key is at least `key`. */
function firstFrom<T>(
  items: readonly T[],
  key: Uint8Array,
  keyOf: (item: T) => Uint8Array
): number {
  return indexOfFirst(items, (item) => compareBytes(keyOf(item), key) >= 0)
}
