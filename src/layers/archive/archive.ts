import { type Stamp, stampAt, timeOfStamp } from '../../base/protocol/history/stamp.ts'
import type { ClusterId } from '../../base/protocol/ids.ts'
import type { ArchiveLink, BackupHeader } from '../backup-files/file-format.ts'
import {
  BackupReader,
  type ByteSource,
  InvalidBackup,
  orDamage
} from '../backup-files/file-reader.ts'
import { mapConcurrently } from '../files/window.ts'
import { type ArchiveStore, isStoreFailure, openSource, type Produce } from './store.ts'

// A file of changes is named after the stamp at which its predecessor ends, and is created only if
// that name is free. So the files form one chain, however many writers there are. Full backups show
// the moments between two of them. test/model/archive.ts checks these rules.

export type Folder = 'full' | 'changes'

export interface ArchiveFile extends ArchiveLink {
  readonly header: BackupHeader
  readonly source: ByteSource
}

export interface CheckedFull extends ArchiveFile {
  readonly keys: number
}

/** The chain begins with a gap after this stamp. That file stays, and keeps other clusters out. */
export const ORIGIN: Stamp = 0

const NAME = /^(\d{4})(\d\d)(\d\dT\d\d)(\d\d)(\d\d\.\d{3})(\d{3})Z\.backup$/
const DELETES_IN_FLIGHT_MAX = 8
const HEADER_READ_BYTES = 16 * 1024

function nameOf(stamp: Stamp): string {
  if (stamp === ORIGIN) return '0.backup'
  const time = timeOfStamp(stamp)
  const microseconds = String(stamp - stampAt(time)).padStart(3, '0')
  return `${new Date(time).toISOString().replace(/[-:Z]/g, '')}${microseconds}Z.backup`
}

function stampOf(name: string): Stamp | undefined {
  if (name === nameOf(ORIGIN)) return ORIGIN
  const time = new Date(name.replace(NAME, '$1-$2-$3:$4:$5Z')).getTime()
  const stamp = stampAt(time) + Number(NAME.exec(name)?.[6])
  return stamp > 0 && nameOf(stamp) === name ? stamp : undefined
}

const pathOf = (folder: Folder, stamp: Stamp): string => `${folder}/${nameOf(stamp)}`

/** Reads a whole full backup. Rejects with InvalidBackup. */
export async function checkFull(
  file: ArchiveFile,
  onKeys?: (count: number) => void
): Promise<CheckedFull> {
  const reader = await BackupReader.open(file.source)
  for await (const batch of reader.records()) onKeys?.(batch.length)
  return { ...file, keys: reader.counts.put }
}

/**
 * The files of an archive by their stamps. Methods reject with InvalidBackup or as the store does.
 */
export class Archive {
  readonly location: string
  readonly #store: ArchiveStore
  readonly #reader: Pick<ArchiveStore, 'read'>

  /** `reader` may be a cache of the store. */
  constructor(store: ArchiveStore, reader: Pick<ArchiveStore, 'read'> = store) {
    this.location = store.location
    this.#store = store
    this.#reader = reader
  }

  describe(folder: Folder, stamp: Stamp): string {
    return `${this.location}/${pathOf(folder, stamp)}`
  }

  /** In ascending order. */
  async list(folder: Folder, from = ORIGIN): Promise<readonly Stamp[]> {
    const stamps: Stamp[] = []
    for await (const name of this.#store.list(folder, from > 0 ? nameOf(from - 1) : undefined)) {
      const stamp = stampOf(name)
      if (stamp !== undefined && stamp >= from) stamps.push(stamp)
    }
    return stamps.sort((a, b) => a - b)
  }

  /** Yields the files that have no name of the archive. They are never read or deleted. */
  async *otherFiles(): AsyncGenerator<string> {
    for (const folder of ['full', 'changes']) {
      for await (const name of this.#store.list(folder))
        if (stampOf(name) === undefined) yield `${this.location}/${folder}/${name}`
    }
  }

  /** Checks the header against the name and `cluster`. Returns undefined if the file is absent. */
  async find(folder: Folder, stamp: Stamp, cluster?: ClusterId): Promise<ArchiveFile | undefined> {
    const source = await this.#openSource(pathOf(folder, stamp))
    if (source === undefined) return undefined
    const { header } = await BackupReader.open(source)
    const { link } = header
    const refusal = (problem: string) => new InvalidBackup(`${source.name} ${problem}`)
    if (cluster !== undefined && header.cluster !== cluster)
      throw refusal(`is from the cluster ${header.cluster}, not from ${cluster}`)
    if (link === undefined) throw refusal('was not written by "keymesh backup --follow"')
    const own = pathOf(link.kind === 'full' ? 'full' : 'changes', link.after)
    if (own !== pathOf(folder, stamp)) throw refusal(`has the contents of ${own}`)
    return { ...link, header, source }
  }

  async open(folder: Folder, stamp: Stamp, cluster?: ClusterId): Promise<ArchiveFile> {
    const file = await this.find(folder, stamp, cluster)
    if (file === undefined) throw this.missing(folder, stamp)
    return file
  }

  missing(folder: Folder, stamp: Stamp): InvalidBackup {
    return new InvalidBackup(`${this.describe(folder, stamp)} is missing`)
  }

  /** Returns false if the file exists. */
  create(folder: Folder, stamp: Stamp, produce: Produce): Promise<boolean> {
    return this.#store.create(pathOf(folder, stamp), produce)
  }

  /** The file at whose end the chain continues, or undefined if none follows `known`. */
  async head(
    cluster?: ClusterId,
    known = { after: ORIGIN, stamp: ORIGIN }
  ): Promise<ArchiveFile | undefined> {
    const from = Math.min(known.after + 1, known.stamp)
    const last = (await this.list('changes', from)).at(-1)
    const file = last === undefined ? undefined : await this.find('changes', last, cluster)
    // A paused writer may have taken a name that retention had freed. That takes a later full
    // backup, so these are listed last.
    const full = (await this.list('full')).at(-1)
    if (full === undefined || (file !== undefined && file.after >= full)) return file
    return full > known.stamp ? await this.open('full', full, cluster) : undefined
  }

  /**
   * Keeps the newest `keep` full backups, and more until they span `spanMs`. Deletes all that
   * precedes them, except the files of other clusters. Returns the number of deleted files.
   */
  async prune(cluster: ClusterId, keep: number, spanMs = 0): Promise<number> {
    const fulls = await this.list('full')
    if (fulls.length < keep) return 0
    const kept: Stamp[] = []
    for (const stamp of fulls.toReversed()) {
      const reachMs = timeOfStamp((kept.at(-1) ?? stamp) - stamp)
      const isEnough = kept.length + 1 >= keep && reachMs >= spanMs
      // A foreign file must not displace a backup. The oldest one that stays is read whole, because
      // a restore will have none to fall back on.
      const replacesOlder = isEnough && stamp !== fulls[0]
      const opening = this.open('full', stamp, cluster)
      const file = await orDamage(replacesOlder ? opening.then(checkFull) : opening)
      if (file instanceof InvalidBackup) continue
      kept.unshift(stamp)
      if (!isEnough) continue
      // In this order, an interruption leaves no full backup without its changes.
      const count = await this.#deleteBefore('full', stamp, cluster)
      return count + (await this.#deleteBefore('changes', stamp, cluster))
    }
    return 0
  }

  async #deleteBefore(folder: Folder, end: Stamp, cluster: ClusterId): Promise<number> {
    const stamps = (await this.list(folder)).filter((stamp) => stamp !== ORIGIN && stamp < end)
    const remove = (stamp: Stamp) => this.#deleteUnlessForeign(pathOf(folder, stamp), cluster)
    let count = 0
    for await (const isDeleted of mapConcurrently(stamps, DELETES_IN_FLIGHT_MAX, remove))
      if (isDeleted) count++
    return count
  }

  /** A file without a readable header is deleted, because no cluster can restore it. */
  async #deleteUnlessForeign(path: string, cluster: ClusterId): Promise<boolean> {
    const opening = this.#openSource(path, HEADER_READ_BYTES)
    const reader = await orDamage(opening.then((source) => source && BackupReader.open(source)))
    if (reader === undefined) return false
    if (reader instanceof BackupReader && reader.header.cluster !== cluster) return false
    await this.#store.delete(path)
    return true
  }

  /**
   * A store that checks its data answers with an error instead of wrong bytes. So a file counts as
   * damaged if it fails both before and after another one was read.
   */
  #openSource(path: string, readBytes?: number): Promise<ByteSource | undefined> {
    const { location } = this
    const read: ArchiveStore['read'] = async (...range) => {
      for (let isRepeated = false; ; isRepeated = true) {
        try {
          return await this.#reader.read(...range)
        } catch (cause) {
          if (!isStoreFailure(cause) || !(await this.#readsOtherThan(path))) throw cause
          if (isRepeated) throw new InvalidBackup(cause.message, { cause })
        }
      }
    }
    return openSource({ location, read }, path, readBytes)
  }

  async #readsOtherThan(path: string): Promise<boolean> {
    const fulls = (await this.list('full')).slice(-2).map((stamp) => pathOf('full', stamp))
    const others = [pathOf('changes', ORIGIN), ...fulls].filter((other) => other !== path)
    const reads = await Promise.allSettled(others.map((other) => this.#store.read(other, 0, 1)))
    return reads.some(({ status }) => status === 'fulfilled')
  }
}
