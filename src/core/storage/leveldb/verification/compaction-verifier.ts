import fs from 'node:fs'
import path from 'node:path'
import type { DiskFault } from '../../../../base/platform/disk.ts'
import { Malformed } from '../../../../base/protocol/bytes.ts'
import { damagedFile, isFileError } from '../../disk/file-errors.ts'
import { fillFrom } from '../../disk/file-readers.ts'
import {
  type ConfineDamage,
  checkTable,
  Manifest,
  type TableFile
} from '../formats/file-formats.ts'
import { currentManifest, fileName, LINK_PREFIX } from '../formats/file-names.ts'
import type { KnownManifest } from '../repair/manifest-repair.ts'
import type { Marker } from '../repair/marker.ts'
import { type Attempt, ReadVerifier, type ReadVerifierLimits } from './read-verifier.ts'
import type { TableLinks } from './table-links.ts'

/**
 * One turn of the event loop verifies this share of the queued bytes, and at least one table. A
 * long queue thus catches up with LevelDB, and even a compaction of gigabytes stalls no request.
 */
const SHARE_PER_TURN = 1 / 128
/** Files up to this size are read into one reused buffer. Most tables are just over 2 MiB. */
const BUFFER_BYTES = 4 * 1024 * 1024

interface CompactionVerifierDeps extends ReadVerifierLimits {
  readonly directory: string
  readonly links: TableLinks
  readonly onProgress: () => void
  readonly confine: ConfineDamage
}

/**
 * Verifies the input tables of each LevelDB compaction after it has run. A compaction would copy
 * damaged data to new tables with valid checksums, so only its inputs can reveal the damage.
 */
export class CompactionVerifier {
  /** The first damage that was found. Nothing is verified after it. */
  fault: DiskFault | undefined
  readonly manifest: Manifest = new Manifest()
  readonly #directory: string
  readonly #links: TableLinks
  readonly #onProgress: () => void
  readonly #confine: ConfineDamage
  readonly #reads: ReadVerifier
  #manifestName: string | undefined
  readonly #queue: TableFile[] = []
  #queueBytes = 0
  /** The number of tables that have left the queue. */
  #position = 0
  /** The queue positions of the first and the last table that could not be verified. */
  #missed: { readonly first: number; readonly last: number } | undefined
  #turn: NodeJS.Immediate | undefined
  #buffer: Uint8Array | undefined

  /** The store must be open. */
  constructor(deps: CompactionVerifierDeps) {
    this.#confine = deps.confine
    this.#directory = deps.directory
    this.#links = deps.links
    const attempt: Attempt = (name, read) => this.#attempt(name, read)
    this.#reads = new ReadVerifier({ ...deps, manifest: this.manifest, attempt })
    this.#onProgress = deps.onProgress
  }

  get marker(): Marker | undefined {
    const manifest = this.#manifestName
    const verifiedCount = this.#missed?.first ?? this.#position
    return manifest === undefined ? undefined : { manifest, verifiedCount }
  }

  get knownManifest(): KnownManifest | undefined {
    if (this.#manifestName === undefined) return undefined
    return { file: path.join(this.#directory, this.#manifestName), manifest: this.manifest }
  }

  get hasMissedTables(): boolean {
    return this.#missed !== undefined
  }

  /**
   * Lets a check of all rows make up for tables that could not be verified so far. Call this before
   * the first row is read, and the returned function once all rows have proved intact.
   */
  beginRowCheck(): () => void {
    const first = this.#position
    return () => {
      const last = this.#missed?.last ?? -1
      this.#missed = last < first ? undefined : { first, last }
    }
  }

  /** Starts to verify the tables that were compacted since the last call. */
  poll(): void {
    this.#turn ??= setImmediate(() => {
      this.#turn = undefined
      this.#readManifest()
      this.#verifyUntil(this.#queueBytes * (1 - SHARE_PER_TURN))
      if (this.#queue.length > 0) this.poll()
    })
  }

  /** Learns of all tables that LevelDB may have read so far. */
  catchUp(): void {
    const name = this.#manifestName
    if (name === undefined || this.#reads.mayBeLonger(name, this.manifest.bytes))
      this.#readManifest()
  }

  /** `verify` sees the tables of `manifest`, and those that wait in the queue. */
  verifyRead(verify: (reads: ReadVerifier) => void): DiskFault | undefined {
    if (this.#queue.length > 0) this.poll()
    verify(this.#reads)
    return this.fault
  }

  close(): void {
    this.drain()
    this.#reads.close()
  }

  /** Verifies all tables that were compacted so far, and leaves no work scheduled. */
  drain(): void {
    clearImmediate(this.#turn)
    this.#turn = undefined
    this.#readManifest()
    this.#verifyUntil(0)
  }

  /**
   * Queues the tables that new manifest records list as compacted. After a file system error, the
   * next call reads the same records again.
   */
  #readManifest(): void {
    this.#attempt(this.#manifestName ?? 'MANIFEST', () => {
      this.#manifestName ??= currentManifest(this.#directory)
      const tail = readFrom(path.join(this.#directory, this.#manifestName), this.manifest.bytes)
      const { added, compacted } = this.manifest.append(tail)
      for (const table of added) {
        this.#links.add(table.number)
        this.#reads.add(table)
      }
      for (const table of compacted) {
        this.#reads.onCompacted(table.number)
        this.#queue.push(table)
        this.#queueBytes += table.bytes
      }
    })
  }

  #verifyUntil(queueBytes: number): void {
    while (this.#queueBytes > queueBytes) {
      const table = this.#queue.shift()
      if (table === undefined) return
      this.#queueBytes -= table.bytes
      const isIntact = this.#attempt(fileName(table.number, 'ldb'), () => {
        this.#buffer ??= new Uint8Array(BUFFER_BYTES)
        const file = readFrom(this.#links.pathOf(table.number), 0, this.#buffer)
        checkTable(file, table, this.#confine)
      })
      const last = this.#position++
      if (!isIntact) this.#missed = { first: this.#missed?.first ?? last, last }
      this.#onProgress()
      this.#reads.remove(table.number)
      this.#links.remove(table.number)
    }
  }

  /** Returns false if the file `name` is damaged or cannot be read. */
  #attempt(name: string, read: () => void): boolean {
    if (this.fault !== undefined) return false
    try {
      read()
      return true
    } catch (error) {
      if (isFileError(error)) return false
      if (!(error instanceof Malformed)) throw error
      this.fault = damagedFile(path.join(this.#directory, name), error)
      this.#onProgress()
      return false
    }
  }
}

/**
 * Verifies compacted tables through the links that a crashed process has left. Returns false if a
 * link is missing. Throws Malformed or an error of the file system.
 */
export function verifyLeftovers(directory: string, tables: readonly TableFile[]): boolean {
  const names = fs.readdirSync(directory).filter((name) => name.startsWith(LINK_PREFIX))
  const links = new Map(names.map((name) => [Number(name.split('-').at(-1)), name]))
  for (const table of tables) {
    const link = links.get(table.number)
    if (link === undefined) return false
    checkTable(readFrom(path.join(directory, link), 0), table)
  }
  return true
}

/** Reads a file from `offset` to its end, into `buffer` if that is large enough. */
function readFrom(name: string, offset: number, buffer?: Uint8Array): Uint8Array {
  const file = fs.openSync(name, 'r')
  try {
    const size = Math.max(0, fs.fstatSync(file).size - offset)
    const bytes = buffer !== undefined && size <= buffer.length ? buffer : new Uint8Array(size)
    return fillFrom(bytes.subarray(0, size), file, offset)
  } finally {
    fs.closeSync(file)
  }
}
