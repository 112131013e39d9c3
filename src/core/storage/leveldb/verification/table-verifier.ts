import fs from 'node:fs'
import path from 'node:path'
import { DiskFault, type Done } from '../../../../base/platform/disk.ts'
import { errorCode } from '../../../../base/platform/errors.ts'
import type { TableCheck } from '../../../../base/platform/state-store.ts'
import { Malformed } from '../../../../base/protocol/bytes.ts'
import { damagedFile, toDiskFault } from '../../disk/file-errors.ts'
import { StoreDamaged } from '../../errors.ts'
import {
  type ConfineDamage,
  checkTable,
  checkWriteAheadLogs,
  type Manifest,
  readManifest,
  type TableFile
} from '../formats/file-formats.ts'
import { currentManifest, fileName, writeAheadLogs } from '../formats/file-names.ts'
import type { TableLinks } from './table-links.ts'

/**
 * Verifies the LevelDB tables that existed before the store was opened. Methods return faults
 * instead of throwing. A hard link keeps each table until it is verified, because a compaction
 * would copy damaged data to a new table with valid checksums and delete the old one.
 */
export class TableVerifier {
  /** Deals with damaged data blocks. By default, each is a fault. */
  confine: ConfineDamage = () => false
  readonly #directory: string
  readonly #linkPrefix: string
  readonly #links: TableLinks
  readonly #unverified = new Set<TableFile>()
  #manifestBytes = 0

  /**
   * Verifies the write-ahead logs. The store must not be open yet, because opening
   * replaces these files. Throws Malformed or an error of the file system.
   */
  constructor(
    directory: string,
    linkPrefix: string,
    { logNumber, tables }: Manifest,
    links: TableLinks
  ) {
    this.#directory = directory
    this.#linkPrefix = linkPrefix
    this.#links = links
    const logs = writeAheadLogs(directory, logNumber)
    checkWriteAheadLogs(logs.map((name) => fs.readFileSync(path.join(directory, name))))
    for (const table of tables.values()) this.#add(table)
  }

  get isDone(): boolean {
    return this.#unverified.size === 0
  }

  /**
   * Verifies the tables that a compaction has replaced, because it could have spread damage from
   * them to other key ranges.
   */
  verifyCompacted({ bytes, tables }: Manifest): DiskFault | undefined {
    if (this.isDone || bytes === this.#manifestBytes) return undefined
    const fault = this.#verify([...this.#unverified].filter(({ number }) => !tables.has(number)))
    if (fault === undefined) this.#manifestBytes = bytes
    return fault
  }

  /** Verifies one more table, and does not block the event loop while it reads the file. */
  verifyNext(done: Done): void {
    const [table] = this.#unverified
    if (table === undefined) return done(undefined)
    // Ignore a read error here: `#verify` then reads the file again and reports any error.
    fs.readFile(this.#linkOf(table), (_, contents: Uint8Array | undefined) => {
      const [oldest] = this.#unverified
      done(oldest === table ? this.#verify([table], contents) : undefined)
    })
  }

  #add(table: TableFile): void {
    const file = pathOf(this.#directory, table)
    try {
      fs.linkSync(file, this.#linkOf(table))
      this.#unverified.add(table)
    } catch {
      // Verify the table now: without a hard link, a compaction could delete it before it is
      // verified.
      checkTable(fs.readFileSync(file), table)
    }
  }

  #verify(tables: readonly TableFile[], contents?: Uint8Array): DiskFault | undefined {
    for (const table of tables) {
      try {
        checkTable(contents ?? fs.readFileSync(this.#linkOf(table)), table, this.confine)
        this.#links.removeFile(this.#linkOf(table))
        this.#unverified.delete(table)
      } catch (error) {
        return faultOf(pathOf(this.#directory, table), error)
      }
    }
    return undefined
  }

  #linkOf({ number }: TableFile): string {
    return path.join(this.#directory, this.#linkPrefix + fileName(number, 'ldb'))
  }
}

/**
 * Verifies the tables of an open store at once, except those that a compaction replaces meanwhile.
 */
export function verifyAllTables(directory: string, confine: ConfineDamage): DiskFault | undefined {
  const tables = tablesIn(directory)
  if (tables instanceof DiskFault) return tables
  for (const table of tables) {
    const fault = verifyIfPresent(pathOf(directory, table), table, confine)
    if (fault !== undefined) return fault
  }
  return undefined
}

/** Like `verifyAllTables`, one table at a time and without blocking. Throws DiskFault. */
export function tableChecks(directory: string, confine: ConfineDamage): readonly TableCheck[] {
  const tables = tablesIn(directory)
  if (tables instanceof DiskFault) throw tables
  return tables.map((table) => (done) => {
    const file = pathOf(directory, table)
    // After a read error, the file is read again, which reports the error.
    fs.readFile(file, (_, contents) => done(verifyIfPresent(file, table, confine, contents)))
  })
}

function tablesIn(directory: string): readonly TableFile[] | DiskFault {
  let file = directory
  try {
    file = path.join(directory, currentManifest(directory))
    return [...readManifest(fs.readFileSync(file)).tables.values()]
  } catch (error) {
    return faultOf(file, error)
  }
}

const pathOf = (directory: string, { number }: TableFile): string =>
  path.join(directory, fileName(number, 'ldb'))

function verifyIfPresent(
  file: string,
  table: TableFile,
  confine: ConfineDamage,
  contents?: Uint8Array
): DiskFault | undefined {
  try {
    checkTable(contents ?? fs.readFileSync(file), table, confine)
    return undefined
  } catch (error) {
    return errorCode(error) === 'ENOENT' ? faultIfInUse(file, table) : faultOf(file, error)
  }
}

/** A compaction removes a table from the manifest before it deletes the file. */
function faultIfInUse(file: string, { number }: TableFile): DiskFault | undefined {
  const tables = tablesIn(path.dirname(file))
  if (tables instanceof DiskFault) return tables
  const isInUse = tables.some((table) => table.number === number)
  return isInUse ? new StoreDamaged(`${file} is missing`) : undefined
}

function faultOf(file: string, cause: unknown): DiskFault {
  if (cause instanceof DiskFault) return cause
  if (cause instanceof Malformed) return damagedFile(file, cause)
  if (errorCode(cause) === '') throw cause
  return toDiskFault(`verify ${file}`, cause)
}
