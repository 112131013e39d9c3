import type { Stamp } from '../../base/protocol/history/stamp.ts'
import type { ClusterId } from '../../base/protocol/ids.ts'
import { InvalidBackup, orDamage } from '../backup-files/file-reader.ts'
import { mapConcurrently } from '../files/window.ts'
import { type Archive, type ArchiveFile, checkFull, type Folder, ORIGIN } from './archive.ts'
import { stepsOf } from './step-blocks.ts'

/** What a reader knows of an archive before it follows the chain. */
export interface Listing {
  readonly archive: Archive
  readonly cluster: ClusterId
  readonly fulls: readonly Stamp[]
  readonly changes: readonly Stamp[]
  /** The newest file with an intact header. */
  readonly newest: ArchiveFile
  /** That of the newest file. Like a cluster, an archive applies it to earlier times too. */
  readonly clockOffsetMs: number
  /** Reports damage that does not stop the reader. */
  readonly onProblem: (message: string) => void
}

const FILES_IN_FLIGHT_MAX = 16

/** Rejects with InvalidBackup if there is no full backup. */
export async function listArchive(
  archive: Archive,
  onProblem: Listing['onProblem']
): Promise<Listing> {
  // In this order, each listed full backup has the changes that lead to it.
  const fulls = await archive.list('full')
  const changes = await archive.list('changes', fulls[0])
  if (fulls.length === 0) {
    const lack = changes.length === 0 ? 'no archive' : 'no complete full backup'
    throw new InvalidBackup(`there is ${lack} in ${archive.location}`)
  }
  const origin = await orDamage(archive.open('changes', ORIGIN).then(checkFile))
  if (origin instanceof InvalidBackup) onProblem(origin.message)
  const owner = origin instanceof InvalidBackup ? undefined : origin.header.cluster
  const newestOf = async (folder: Folder, stamps: readonly Stamp[]) => {
    for (const stamp of stamps.toReversed()) {
      const file = await orDamage(archive.open(folder, stamp, owner))
      if (!(file instanceof InvalidBackup)) return file
    }
    return undefined
  }
  const newest =
    (await newestOf('changes', changes)) ??
    (await newestOf('full', fulls.slice(1))) ??
    (await archive.open('full', fulls[0] as Stamp, owner))
  const { cluster, clockOffsetMs = 0 } = newest.header
  return { archive, cluster, newest, clockOffsetMs, fulls, changes, onProblem }
}

/**
 * Yields the files of changes and the gaps from `from` on, until one reaches `until` or the chain
 * ends. Rejects with InvalidBackup at a file that is missing or foreign.
 */
export async function* chainOf(
  listing: Listing,
  from: Stamp,
  until: Stamp
): AsyncGenerator<ArchiveFile> {
  const { archive, cluster, fulls, changes, onProblem } = listing
  const stamps = changes.filter((stamp) => from <= stamp && stamp < until)
  const open = async (stamp: Stamp) =>
    [stamp, await orDamage(archive.open('changes', stamp, cluster))] as const
  let reached = from
  for await (const [stamp, file] of mapConcurrently(stamps, FILES_IN_FLIGHT_MAX, open)) {
    if (stamp < reached) {
      const stray = `${archive.describe('changes', stamp)} does not follow any file of the archive`
      onProblem(file instanceof InvalidBackup ? file.message : stray)
      continue
    }
    if (file instanceof InvalidBackup) throw file
    if (stamp > reached) break
    yield file
    reached = file.stamp
  }
  const isCutShort = reached < Math.max(changes.at(-1) ?? 0, fulls.at(-1) ?? 0)
  if (isCutShort && reached < until) throw archive.missing('changes', reached)
}

/** Reads the whole file. Rejects with InvalidBackup. */
export async function checkFile(
  file: ArchiveFile,
  onKeys?: (count: number) => void
): Promise<ArchiveFile> {
  if (file.kind === 'full') return await checkFull(file, onKeys)
  for await (const { writes } of stepsOf(file)) onKeys?.(writes.length)
  return file
}
