import { ConflictError, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import type { Entry } from '../../client/api/key-api.ts'
import { readChunk } from './download.ts'
import {
  CHUNK_BYTES,
  CHUNKS,
  chunkKey,
  chunkKeys,
  type Extent,
  FILES,
  type FileRecord,
  fileKey,
  idOfKey,
  markKey,
  PARTS,
  parseRecord,
  versionOf
} from './layout.ts'
import { extentsOfMark, markOps, scanMarks } from './marks.ts'
import type { Store } from './store.ts'
import { uploadCopy } from './upload.ts'
import { mapConcurrently } from './window.ts'

export interface Problem {
  /**
   * - `damaged`: a chunk of the file is missing or altered, or its record is invalid.
   * - `marked`: a mark names chunks of the file.
   * - `shared`: another file has the same chunks.
   * - `unused`: nothing refers to these chunks or this part, and no mark names them.
   */
  readonly kind: 'damaged' | 'marked' | 'shared' | 'unused'
  /** The path of the file; for `unused`, a key or key prefix. */
  readonly name: string
  readonly isRepaired: boolean
}

export interface CheckOptions {
  readonly repairs: boolean
  readonly onFile?: (size: number) => void
  /** The owners of this many extents are kept in memory at a time. */
  readonly extentsMax?: number
}

interface Version {
  readonly path: string
  /** Undefined if the record is invalid. */
  readonly version: string | undefined
}

/** An extent that has chunks in the store. */
interface Found {
  lastChunk: number
  readonly files: Version[]
}

const EXTENTS_MAX = 200_000
const READS_IN_FLIGHT_MAX = 4
const FILES_IN_FLIGHT_MAX = 8

export class MissingChunkError extends KeyMeshError {
  constructor(key: string) {
    super(failure('undecodable', `the chunk ${key} is missing or does not match its hash`))
  }
}

/**
 * Yields the problems of a store, while others may use it. Owners are checked before contents,
 * because a marked file can still be saved from the collector of an older program.
 */
export async function* checkStore(store: Store, options: CheckOptions): AsyncGenerator<Problem> {
  yield* checkParts(store, options)
  for await (const extents of findExtents(store, options.extentsMax ?? EXTENTS_MAX)) {
    yield* checkOwners(store, extents, options)
  }
  const files = store.chunks.scan({ prefix: FILES, ...store.strong })
  const check = (entry: Entry<Uint8Array>) => checkContent(store, entry, options)
  for await (const problems of mapConcurrently(files, FILES_IN_FLIGHT_MAX, check)) yield* problems
}

export async function isReadable(store: Store, extents: readonly Extent[]): Promise<boolean> {
  const read = (key: string) => readChunk(store, key)
  for await (const data of mapConcurrently(chunkKeys(extents), READS_IN_FLIGHT_MAX, read)) {
    if (data === undefined) return false
  }
  return true
}

async function checkContent(
  store: Store,
  { key, value }: Entry<Uint8Array>,
  { onFile }: CheckOptions
): Promise<Problem[]> {
  const [path, record] = [key.slice(FILES.length), parseRecord(value)]
  const isIntact = typeof record?.etag === 'string' && (await isReadable(store, record.extents))
  onFile?.(record?.size ?? 0)
  const file = { path, version: versionOf(record) }
  if (isIntact || (await reread(store, file)) === undefined) return []
  return [{ kind: 'damaged', name: path, isRepaired: false }]
}

/** Finds the parts without a mark. A mark is written before its parts, and deleted after them. */
async function* checkParts(store: Store, { repairs }: CheckOptions): AsyncGenerator<Problem> {
  const { records, strong } = store
  let marked: string | undefined
  for await (const { key, revision } of records.scan({
    prefix: PARTS,
    keysOnly: true,
    ...strong
  })) {
    const id = idOfKey(key)
    if (id === marked || (await records.has(markKey(id), strong))) marked = id
    else if (await records.has(key, strong)) {
      if (repairs) await store.deleteIfUnchanged(key, revision)
      yield { kind: 'unused', name: store.state.prefix + key, isRepaired: repairs }
    }
  }
}

async function* findExtents(store: Store, countMax: number): AsyncGenerator<Map<string, Found>> {
  let extents = new Map<string, Found>()
  const keys = store.chunks.scan({ prefix: CHUNKS, keysOnly: true, ...store.strong })
  for await (const { key } of keys) {
    const [, id = '', index = ''] = key.split('/')
    if (!/^\d+$/.test(index)) continue
    if (extents.size >= countMax && !extents.has(id)) {
      yield extents
      extents = new Map()
    }
    const lastChunk = Math.max(Number(index), extents.get(id)?.lastChunk ?? 0)
    extents.set(id, { lastChunk, files: [] })
  }
  if (extents.size > 0) yield extents
}

/**
 * An extent passes from the mark of its upload to a file, and from there to another mark. The scans
 * follow that order, so they miss no owner although they are not a snapshot.
 */
async function* checkOwners(
  store: Store,
  extents: ReadonlyMap<string, Found>,
  { repairs }: CheckOptions
): AsyncGenerator<Problem> {
  const markedBefore = await findMarked(store, extents)
  await addFiles(store, extents)
  const marked = await findMarked(store, extents)
  const reported = new Set<Version>()
  for (const [id, { files, lastChunk }] of extents) {
    const kind = marked.has(id) ? 'marked' : 'shared'
    // Without a mark, the first file may keep the chunks.
    for (const file of files.slice(kind === 'marked' ? 0 : 1)) {
      if (reported.has(file) || (await reread(store, file)) === undefined) continue
      reported.add(file)
      yield { kind, name: file.path, isRepaired: repairs && (await copyChunks(store, file)) }
    }
    if (files.length > 0 || marked.has(id) || markedBefore.has(id)) continue
    if (!(await store.chunks.has(chunkKey(id, lastChunk), store.strong))) continue
    const isRepaired = repairs && (await release(store, [id, (lastChunk + 1) * CHUNK_BYTES]))
    yield { kind: 'unused', name: `${store.state.prefix}${CHUNKS}${id}/`, isRepaired }
  }
}

async function addFiles(store: Store, extents: ReadonlyMap<string, Found>): Promise<void> {
  for await (const entry of store.chunks.scan({ prefix: FILES, ...store.strong })) {
    const record = parseRecord(entry.value)
    const file = { path: entry.key.slice(FILES.length).toWellFormed(), version: versionOf(record) }
    for (const [id] of record?.extents ?? []) extents.get(id)?.files.push(file)
  }
}

async function findMarked(store: Store, extents: ReadonlyMap<string, Found>): Promise<Set<string>> {
  const marked = new Set<string>()
  for await (const stored of scanMarks(store)) {
    for await (const [id] of extentsOfMark(store, stored)) if (extents.has(id)) marked.add(id)
  }
  return marked
}

/** Returns the file's entry, unless the file was replaced or deleted. */
async function reread({ chunks, strong }: Store, { path, version }: Version) {
  const entry = await chunks.getEntry(fileKey(path), strong)
  return versionOf(parseRecord(entry?.value)) === version ? entry : undefined
}

/**
 * Gives the file chunks of its own, and leaves the old ones to their other owner. Resolves with
 * false if the file is damaged.
 */
async function copyChunks(store: Store, file: Version): Promise<boolean> {
  const key = fileKey(file.path)
  const record = parseRecord((await reread(store, file))?.value)
  if (record === undefined) return true
  const read = async (chunk: string): Promise<Uint8Array> => {
    const data = await readChunk(store, chunk)
    if (data === undefined) throw new MissingChunkError(chunk)
    return data
  }
  try {
    await uploadCopy(store, record.extents, read, async (tx, extents) => {
      const current = await tx.getEntry<FileRecord>(key)
      if (versionOf(current?.value) !== file.version) {
        throw new ConflictError(current?.revision ?? 0, undefined)
      }
      tx.put(key, { ...current?.value, extents })
    })
    return true
  } catch (error) {
    if (error instanceof MissingChunkError) return false
    // The file was replaced or deleted meanwhile, so it no longer has the problem.
    if (error instanceof ConflictError) return true
    throw error
  }
}

async function release({ records, state, call }: Store, extent: Extent): Promise<boolean> {
  const [id] = extent
  const ops = markOps(id, { isOpen: false, extents: [extent] }, state.graceMs)
  return (await records.txn({ if: [{ key: markKey(id), exists: false }], ops }, call)).committed
}
