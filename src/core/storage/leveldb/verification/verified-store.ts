import fs from 'node:fs'
import path from 'node:path'
import type { Cancel, Timers } from '../../../../base/platform/clock.ts'
import type { DiskFault } from '../../../../base/platform/disk.ts'
import type {
  RowCheck,
  StateStore,
  StoreVerification,
  TableCheck
} from '../../../../base/platform/state-store.ts'
import { realTimers } from '../../../../base/platform/system.ts'
import { Malformed } from '../../../../base/protocol/bytes.ts'
import { ignoringFileErrors, isFileError } from '../../disk/file-errors.ts'
import { StoreDamaged, StoreNeedsRestart } from '../../errors.ts'
import type { FoundRow, ReadChecks, Stretch } from '../database/pages.ts'
import { Manifest } from '../formats/file-formats.ts'
import { currentManifest, fileName, LINK_PREFIX } from '../formats/file-names.ts'
import { BlockDamage } from '../repair/block-damage.ts'
import { isManifestDamaged, restoreManifest } from '../repair/manifest-repair.ts'
import { readMarker, removeMarker, writeMarker } from '../repair/marker.ts'
import { openSafeLevel, type SafeLevelOptions } from '../repair/safe-level.ts'
import { correctLogFiles, repairTables } from '../repair/table-repair.ts'
import { CompactionVerifier, verifyLeftovers } from './compaction-verifier.ts'
import type { ReadVerifier, ReadVerifierLimits } from './read-verifier.ts'
import { removeLinks, TableLinks } from './table-links.ts'
import { TableVerifier, tableChecks, verifyAllTables } from './table-verifier.ts'

// This folder relies on LevelDB's file formats. In return, a node serves before it has verified all
// rows, which takes several seconds per million keys. With 10,000,000 keys, a cluster serves reads
// after about 5 s.

/**
 * A store below this size is verified row by row at every start, which takes less than a second.
 */
const INHERIT_BYTES_MIN = 4 * 1024 * 1024
/** The pause between tables that are verified in the background. Verifying one takes about 3 ms. */
const PAUSE_MS = 200
/**
 * If a compacted table could not be verified, all rows are checked after this delay. The delay lets
 * one check cover further such tables.
 */
const ROW_CHECK_DELAY_MS = 60_000

/** Enough for a store of some hundred MiB. */
const READ_LIMITS: ReadVerifierLimits = { layoutBytesMax: 16 * 1024 * 1024, openFilesMax: 16 }

interface VerifiedLevelOptions extends SafeLevelOptions {
  /** Default READ_LIMITS. Beyond them, a read must open a table or parse its index. */
  readonly readLimits?: ReadVerifierLimits
  /** Overrides INHERIT_BYTES_MIN, for tests. */
  readonly inheritBytesMin?: number
  /** Deleted tables are kept for verification only while twice this much disk space is free. */
  readonly diskLowBytes?: number
  readonly timers?: Timers
  /** Runs on the closed store, once flipped bits in its write-ahead logs are corrected. */
  readonly repairLogs?: () => Promise<void>
}

/**
 * Like `openSafeLevel`, but remembers whether an earlier process verified all rows. If so, the
 * caller can skip that work, and the store verifies the checksums that LevelDB writes but ignores.
 */
export async function openVerifiedLevel(
  directory: string,
  options: VerifiedLevelOptions
): Promise<StateStore & { readonly verification: StoreVerification }> {
  const { inheritBytesMin = INHERIT_BYTES_MIN, diskLowBytes = 0, timers = realTimers } = options
  // Give this process's file links a unique prefix. Existing links must stay for now, because they
  // may belong to another process that holds the store's lock.
  const prefix = `${LINK_PREFIX}${crypto.randomUUID().slice(0, 8)}-`
  const links = new TableLinks({ directory, prefix, freeBytesMin: 2 * diskLowBytes }, timers)
  let bytes = storedBytes(directory, inheritBytesMin)
  // Only a large store gets a thread that watches for new table files; a small one rarely compacts.
  const isLarge = (): boolean => bytes >= inheritBytesMin
  const watching = isLarge() ? links.watch() : undefined
  const release = async (): Promise<void> => {
    await links.stopWatching()
    removeLinks(directory, (name) => name.startsWith(prefix))
  }
  let tables: TableVerifier | undefined
  let store: StateStore
  let hasDamage: boolean
  const checks = new StoreChecks()
  try {
    await correctLogFiles(directory, options.logger)
    await options.repairLogs?.()
    if (isLarge()) tables = inheritVerification(directory, prefix, links)
    hasDamage = tables === undefined && (await repairTables(directory, options))
    await watching
    store = await openSafeLevel(directory, { ...options, checks })
  } catch (error) {
    await release()
    throw error
  }
  removeLinks(directory, (name) => !name.startsWith(prefix))
  const blocks = new BlockDamage(directory, { get: (key) => checks.skipping(() => store.get(key)) })
  const parts = { tables, links, blocks, hasDamage, limits: options.readLimits ?? READ_LIMITS }
  const verification = new Verification(directory, parts, timers)
  checks.verification = verification
  const write: StateStore['write'] = (batch, done) => {
    if (!isLarge()) for (const { key, value } of batch) bytes += key.length + (value?.length ?? 0)
    if (isLarge()) void links.watch()
    links.onChange?.()
    store.write(batch, done)
  }
  return { ...store, verification, write, close: closerOf(store, verification, release) }
}

function closerOf(
  store: StateStore,
  verification: Verification,
  release: () => Promise<void>
): StateStore['close'] {
  return (done) => {
    verification.stop()
    store.close(() => {
      verification.onClosed()
      void release().then(done)
    })
  }
}

/** Passes the reads of a store to its verification, which exists only once the store is open. */
class StoreChecks implements ReadChecks {
  verification: Verification | undefined

  findRow(key: Uint8Array, lastLog: number): FoundRow | undefined {
    return this.verification?.findRow(key, lastLog)
  }

  verifyGet(key: Uint8Array, isFound: boolean): void {
    this.verification?.verifyRead(key, (reads) => reads.verifyGet(key, isFound))
  }

  verifyRead(stretches: readonly Stretch[], isReverse = false): void {
    const [first] = stretches[0] as Stretch
    this.verification?.verifyRead(first, (reads) => reads.verifyRead(stretches, isReverse))
  }

  /** For the lookups that attribute a damaged block, which could otherwise meet it again. */
  skipping<T>(read: () => T): T {
    const { verification } = this
    this.verification = undefined
    try {
      return read()
    } finally {
      this.verification = verification
    }
  }
}

/**
 * Returns a table verifier if the previous process's verification can be reused. Otherwise returns
 * undefined, and the rows must be verified to detect data loss.
 */
function inheritVerification(
  directory: string,
  linkPrefix: string,
  links: TableLinks
): TableVerifier | undefined {
  try {
    const name = currentManifest(directory)
    const marker = readMarker(directory)
    if (marker?.manifest !== name) return undefined
    const manifest = new Manifest()
    const { compacted } = manifest.append(fs.readFileSync(path.join(directory, name)))
    if (marker.verifiedCount > compacted.length) return undefined
    if (!verifyLeftovers(directory, compacted.slice(marker.verifiedCount))) return undefined
    for (const { number, bytes } of manifest.tables.values()) {
      if (fs.statSync(path.join(directory, fileName(number, 'ldb'))).size < bytes) return undefined
    }
    for (const table of manifest.tables.keys()) links.add(table)
    return new TableVerifier(directory, linkPrefix, manifest, links)
  } catch (error) {
    if (!(error instanceof Malformed || isFileError(error))) throw error
    removeLinks(directory, (name) => name.startsWith(linkPrefix))
    return undefined
  }
}

/** Returns the total size of the store's files. Stops counting at `bytesMax`. */
function storedBytes(directory: string, bytesMax: number): number {
  let bytes = 0
  ignoringFileErrors(() => {
    for (const name of fs.readdirSync(directory)) {
      if (!name.startsWith(LINK_PREFIX)) bytes += fs.statSync(path.join(directory, name)).size
      if (bytes >= bytesMax) return
    }
  })
  return bytes
}

interface VerificationParts {
  readonly tables: TableVerifier | undefined
  readonly links: TableLinks
  readonly blocks: BlockDamage
  /** Whether a damaged block was seen before the store was opened. */
  readonly hasDamage: boolean
  readonly limits: ReadVerifierLimits
}

class Verification implements StoreVerification {
  readonly isInherited: boolean
  readonly #directory: string
  readonly #tables: TableVerifier | undefined
  readonly #blocks: BlockDamage
  readonly #hasDamage: boolean
  readonly #timers: Timers
  readonly #compactions: CompactionVerifier
  /**
   * Ends the check of all rows at startup. Undefined if `isInherited`, because that check is
   * skipped.
   */
  readonly #endFirstRowCheck: (() => void) | undefined
  /** The callbacks passed to `confirm`. Cleared by `revoke`. */
  #confirmed: { onFault(fault: DiskFault): void; verifyRows: RowCheck | undefined } | undefined
  #isRevoked = false
  #suspensions = 0
  #isStopped = false
  #cancelTableCheck: Cancel | undefined
  /** Set from the scheduling of a row check until its end, so that only one runs at a time. */
  #cancelRowCheck: Cancel | undefined

  constructor(directory: string, parts: VerificationParts, timers: Timers) {
    const { tables, links, blocks, limits } = parts
    this.#hasDamage = parts.hasDamage
    this.#blocks = blocks
    if (tables !== undefined) tables.confine = blocks.confine
    this.#timers = timers
    this.isInherited = tables !== undefined
    this.#directory = directory
    this.#tables = tables
    this.#compactions = new CompactionVerifier({
      ...limits,
      directory,
      links,
      onProgress: () => this.#onProgress(),
      confine: blocks.confine
    })
    this.#compactions.drain()
    if (!this.isInherited) this.#endFirstRowCheck = this.#compactions.beginRowCheck()
    links.onChange = () => this.#compactions.poll()
  }

  /** As in ReadChecks. The tables of an outdated manifest will do, if they have `lastLog`. */
  findRow(key: Uint8Array, lastLog: number): FoundRow | undefined {
    if (lastLog >= this.#compactions.manifest.logNumber) return undefined
    let row: FoundRow | undefined
    this.#useTables(key, (reads) => {
      row = reads.findRow(key)
    })
    return row
  }

  /** Call after a read that began at the key `first`. Throws DiskFault. */
  verifyRead(first: Uint8Array, verify: (reads: ReadVerifier) => void): void {
    this.#compactions.catchUp()
    this.#useTables(first, verify)
  }

  #useTables(first: Uint8Array, verify: (reads: ReadVerifier) => void): void {
    const compactions = this.#compactions
    const fault = this.#blocks.during(
      first,
      () => compactions.verifyRead(verify) ?? this.#tables?.verifyCompacted(compactions.manifest)
    )
    if (fault !== undefined) throw fault
  }

  confirm(onFault: (fault: DiskFault) => void, verifyRows?: RowCheck): void {
    const tables = this.#tables
    const proceed = (fault?: DiskFault): void => {
      if (this.#isStopped) return
      if (fault !== undefined) this.#fail(fault)
      else if (tables?.isDone === false)
        this.#cancelTableCheck = this.#timers.after(PAUSE_MS, () => tables.verifyNext(proceed))
    }
    this.#endFirstRowCheck?.()
    this.#confirmed = { onFault, verifyRows }
    this.#blocks.reportTo(onFault)
    this.#onProgress()
    proceed(this.#hasDamage ? this.verifyFiles() : undefined)
  }

  verifyFiles(): DiskFault | undefined {
    return verifyAllTables(this.#directory, this.#blocks.confine)
  }

  tableChecks(): readonly TableCheck[] {
    const known = this.#compactions.knownManifest
    if (known !== undefined && isManifestDamaged(known))
      throw new StoreNeedsRestart(new StoreDamaged(`${known.file} is damaged`))
    return tableChecks(this.#directory, this.#blocks.confine)
  }

  revoke(): void {
    this.#confirmed = undefined
    this.#isRevoked = true
    removeMarker(this.#directory)
  }

  suspend(): () => void {
    if (this.#suspensions++ === 0) removeMarker(this.#directory)
    return () => {
      this.#suspensions--
      this.#onProgress()
    }
  }

  stop(): void {
    this.#isStopped = true
    this.#blocks.stop()
    this.#cancelTableCheck?.()
    this.#cancelRowCheck?.()
  }

  onClosed(): void {
    this.#compactions.close()
    this.#confirmed = undefined
    const known = this.#compactions.knownManifest
    if (known !== undefined) restoreManifest(known)
  }

  #onProgress(): void {
    if (this.#confirmed === undefined) return
    const { fault, marker, hasMissedTables } = this.#compactions
    if (fault !== undefined) this.#fail(fault)
    else if (marker !== undefined && !this.#isRevoked && this.#suspensions === 0)
      writeMarker(this.#directory, marker)
    if (hasMissedTables && !this.#isStopped) {
      this.#cancelRowCheck ??= this.#timers.after(ROW_CHECK_DELAY_MS, () => this.#verifyRows())
    }
  }

  #verifyRows(): void {
    const endRowCheck = this.#compactions.beginRowCheck()
    this.#confirmed?.verifyRows?.((isVerified) => {
      this.#cancelRowCheck = undefined
      if (isVerified) endRowCheck()
      this.#onProgress()
    })
  }

  #fail(fault: DiskFault): void {
    const confirmed = this.#confirmed
    this.revoke()
    if (!this.#isStopped) confirmed?.onFault(fault)
  }
}
