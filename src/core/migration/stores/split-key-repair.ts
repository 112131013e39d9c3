import fs from 'node:fs'
import path from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { DiskFault } from '../../../base/platform/disk.ts'
import type { Logger } from '../../../base/platform/logger.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import { damagedFile } from '../../storage/disk/file-errors.ts'
import { Manifest, type TableFile, tableFile } from '../../storage/leveldb/formats/file-formats.ts'
import { currentManifest, fileName, LINK_PREFIX } from '../../storage/leveldb/formats/file-names.ts'
import { encodeManifest } from '../../storage/leveldb/formats/file-writers.ts'
import { removeMarker } from '../../storage/leveldb/repair/marker.ts'
import type { StoreFiles } from '../../storage/leveldb/repair/store-files.ts'
import { withoutKeys } from './key-removal.ts'
import { findMisplacedVersions } from './misplaced-versions.ts'
import { sortedLevels, splitKeys } from './split-keys.ts'

const MIB = 1024 * 1024
/** Tables are replaced in batches of this size, because each batch writes a whole manifest. */
const BATCH_BYTES_MAX = 32 * MIB
/** LevelDB deletes a leftover file with this extension when it opens. */
const NEW_MANIFEST = '000000.dbtmp'

type Batch = (readonly [table: TableFile, keys: readonly Uint8Array[]])[]

/**
 * Removes the outdated versions that google/leveldb#320 has exposed or could expose. The store must
 * be closed and locked. No step removes the newest version of a key, and each leaves a valid store,
 * so the next call continues after a crash. Throws DiskFault or an error of the file system.
 */
export async function repairSplitKeys(
  directory: string,
  logger: Logger,
  files: StoreFiles
): Promise<void> {
  // LevelDB refuses a store that lacks its manifest or a table, before it changes anything.
  const names = new Set(fs.readdirSync(directory))
  if (!names.has(currentManifest(directory))) return
  const { manifest, damage } = loadManifest(directory)
  if ([...manifest.tables.keys()].some((number) => !names.has(fileName(number, 'ldb')))) return
  if (sortedLevels(manifest).length < 2 && splitKeys(manifest).length === 0) return
  logger.log('info', 'checking the state store for split keys', {
    bytes: bytesOf([...manifest.tables.values()])
  })
  const { keys, damaged } = await findMisplacedVersions(directory, manifest)
  for (const { number } of damaged) {
    logger.log('warn', 'damaged table skipped', {
      file: path.join(directory, fileName(number, 'ldb'))
    })
  }
  if (keys.size === 0) return
  if (damage !== undefined) throw damage
  const batches = batchesOf(keys)
  const batchBytes = Math.max(...batches.map((batch) => bytesOf(batch.map(([table]) => table))))
  // A copy is smaller than its table, except that its index and its filters may grow a little.
  const neededBytes = Math.ceil((1.1 * batchBytes + encodeManifest(manifest).length) / MIB) * MIB
  logger.log('warn', 'repairing split keys', { tables: keys.size, neededBytes })
  removeMarker(directory)
  removeLeftovers(directory, manifest, files)
  for (const batch of batches) {
    requireSpace(directory, neededBytes, files.freeBytes(directory))
    await replaceTables(directory, manifest, batch, files)
  }
  logger.log('info', 'split keys repaired', { tables: keys.size })
}

/**
 * Reads the manifest up to its first bad record. LevelDB either uses the same part or refuses to
 * open. Zeros at the end are not damage: a power cut leaves them in place of an unsynced record.
 */
function loadManifest(directory: string): { manifest: Manifest; damage?: DiskFault } {
  const name = path.join(directory, currentManifest(directory))
  const file = fs.readFileSync(name)
  const manifest = new Manifest()
  try {
    manifest.append(file)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    if (file.subarray(manifest.bytes).some((byte) => byte !== 0)) {
      return { manifest, damage: damagedFile(name, error) }
    }
  }
  return { manifest }
}

const bytesOf = (tables: readonly TableFile[]): number =>
  tables.reduce((sum, { bytes }) => sum + bytes, 0)

function batchesOf(keys: ReadonlyMap<TableFile, readonly Uint8Array[]>): Batch[] {
  const batches: Batch[] = []
  let bytes = Number.POSITIVE_INFINITY
  for (const [table, outdated] of keys) {
    if (bytes + table.bytes > BATCH_BYTES_MAX) {
      batches.push([])
      bytes = 0
    }
    batches.at(-1)?.push([table, outdated])
    bytes += table.bytes
  }
  return batches
}

/**
 * Frees what a crash has left: tables that are not in use, and links, which would also keep the
 * space of the replaced tables. Makes sure that new tables get unused numbers.
 */
function removeLeftovers(directory: string, manifest: Manifest, files: StoreFiles): void {
  // The last process may have ended before the manifest that dropped those tables was durable.
  files.sync(path.join(directory, currentManifest(directory)))
  files.syncDirectoryNow(directory)
  for (const entry of fs.readdirSync(directory, { withFileTypes: true })) {
    const [, digits = '0', extension] = /^(\d+)\.(\w+)$/.exec(entry.name) ?? []
    const isUnused = extension === 'ldb' && !manifest.tables.has(Number(digits))
    const isLink = entry.name.startsWith(LINK_PREFIX) && entry.isFile()
    if (isUnused || isLink) files.remove(path.join(directory, entry.name))
    manifest.nextFileNumber = Math.max(manifest.nextFileNumber, Number(digits) + 1)
  }
}

function requireSpace(directory: string, neededBytes: number, freeBytes: number): void {
  if (freeBytes >= neededBytes) return
  throw new DiskFault(
    `cannot repair the split keys that an older version left in ${directory}: not enough space ` +
      `on the disk. The repair needs ${neededBytes / MIB} MiB, and ` +
      `${Math.floor(freeBytes / MIB)} MiB are free. Free some space and try again; no data is lost`,
    { condition: 'out-of-space' }
  )
}

/** Writes the new tables, switches to them by renaming a manifest, and deletes the old ones. */
async function replaceTables(
  directory: string,
  manifest: Manifest,
  batch: Batch,
  files: StoreFiles
): Promise<void> {
  const pathOf = (number: number): string => path.join(directory, fileName(number, 'ldb'))
  for (const [table, keys] of batch) {
    let rewritten: ReturnType<typeof withoutKeys>
    try {
      rewritten = withoutKeys(directory, table, keys)
    } catch (error) {
      throw error instanceof Malformed ? damagedFile(pathOf(table.number), error) : error
    }
    manifest.tables.delete(table.number)
    if (rewritten === undefined) continue
    const { contents, smallest, largest } = rewritten
    const number = manifest.nextFileNumber++
    writeSynced(pathOf(number), contents, files)
    manifest.tables.set(
      number,
      tableFile({ number, level: table.level, bytes: contents.length, smallest, largest })
    )
    await nextTurn()
  }
  writeSynced(path.join(directory, NEW_MANIFEST), encodeManifest(manifest), files)
  files.syncDirectoryNow(directory)
  files.rename(path.join(directory, NEW_MANIFEST), path.join(directory, currentManifest(directory)))
  files.syncDirectoryNow(directory)
  for (const [{ number }] of batch) files.remove(pathOf(number))
}

function writeSynced(name: string, contents: Uint8Array, files: StoreFiles): void {
  files.write(name, contents)
  files.sync(name)
}
