import fs from 'node:fs'
import path from 'node:path'
import { DiskFault } from '../../platform/disk.ts'
import { errorCode, errorMessage } from '../../platform/errors.ts'
import {
  isLastPage,
  type StateStore,
  type StateView,
  type StoreVerification
} from '../../platform/state-store.ts'
import { Malformed } from '../../protocol/bytes.ts'
import { syncDirectoryNow } from '../directory-sync.ts'
import { type LevelOptions, openLevel } from '../leveldb.ts'
import { currentManifest, LINK_PREFIX } from './file-names.ts'
import type { TableVerifier } from './table-verifier.ts'

/**
 * Holds the name of the manifest under which the store was last known to be intact. Any program
 * that opens the store starts a new manifest, and so invalidates this file.
 */
const MARKER = 'VERIFIED'
/**
 * A store below this size is verified row by row at every start, which takes less than a second.
 */
const INHERIT_BYTES_MIN = 4 * 1024 * 1024
/** The pause between tables that are verified in the background. One takes about 3 ms. */
const PAUSE_MS = 10

interface VerifiedLevelOptions extends LevelOptions {
  /** Overrides INHERIT_BYTES_MIN, for tests. */
  readonly inheritBytesMin?: number
}

/**
 * Like `openLevel`, but remembers whether an earlier process verified all rows. If so, the caller
 * can skip that work, and the store verifies the checksums that LevelDB writes but ignores.
 */
export async function openVerifiedLevel(
  directory: string,
  { inheritBytesMin = INHERIT_BYTES_MIN, ...options }: VerifiedLevelOptions = {}
): Promise<StateStore & { readonly verification: StoreVerification }> {
  // Give this process's file links a unique prefix. Existing links must stay for now, because they
  // may belong to another process that holds the store's lock.
  const linkPrefix = `${LINK_PREFIX}${crypto.randomUUID().slice(0, 8)}-`
  const tables = await inheritVerification(directory, linkPrefix, inheritBytesMin)
  let store: StateStore
  try {
    store = await openLevel(directory, options)
  } catch (error) {
    removeLinks(directory, (name) => name.startsWith(linkPrefix))
    throw error
  }
  removeLinks(directory, (name) => tables === undefined || !name.startsWith(linkPrefix))
  const verification = new Verification(directory, tables)
  const close = (done: () => void): void => {
    verification.stop()
    store.close(() => {
      verification.onClosed()
      removeLinks(directory, (name) => name.startsWith(linkPrefix))
      done()
    })
  }
  return { ...(tables === undefined ? store : verifyingReads(store, tables)), verification, close }
}

/**
 * Returns a table verifier if the previous process's verification can be reused. Otherwise returns
 * undefined, and the rows must be verified to detect data loss.
 */
async function inheritVerification(
  directory: string,
  linkPrefix: string,
  bytesMin: number
): Promise<TableVerifier | undefined> {
  try {
    const marked = fs.readFileSync(path.join(directory, MARKER), 'latin1')
    if (marked !== currentManifest(directory) || !hasBytes(directory, bytesMin)) return undefined
    const { TableVerifier } = await import('./table-verifier.ts')
    return new TableVerifier(directory, linkPrefix)
  } catch (error) {
    if (error instanceof Malformed || isFileError(error)) return undefined
    throw error
  }
}

function hasBytes(directory: string, bytesMin: number): boolean {
  let bytes = 0
  for (const name of fs.readdirSync(directory)) {
    bytes += fs.statSync(path.join(directory, name)).size
    if (bytes >= bytesMin) return true
  }
  return false
}

function verifyingReads(store: StateStore, tables: TableVerifier): StateStore {
  const get = (key: Uint8Array): Uint8Array | undefined => {
    const value = store.get(key)
    const fault = tables.isDone ? undefined : tables.verifyRange(key, key)
    if (fault !== undefined) throw fault
    return value
  }
  const verifying = (view: StateView): StateView => ({
    // Ignore `skip`: with it, one page could span many LevelDB tables, which would all have to be
    // verified at once.
    page: (range, limit, done) =>
      view.page({ ...range, skip: undefined }, limit, (failed, entries) => {
        const reached = isLastPage(entries, limit) ? undefined : entries.at(-1)?.[0]
        const [first = range.gte, last = range.lt] = range.reverse
          ? [reached, undefined]
          : [undefined, reached]
        const fault = failed ?? tables.verifyRange(first, last)
        done(fault, fault === undefined ? entries : [])
      }),
    release: () => view.release()
  })
  return { ...store, get, view: () => (tables.isDone ? store.view() : verifying(store.view())) }
}

class Verification implements StoreVerification {
  readonly isInherited: boolean
  readonly #directory: string
  readonly #tables: TableVerifier | undefined
  /** The name of this process's LevelDB manifest. Set by `confirm` and cleared by `revoke`. */
  #confirmed: string | undefined
  #isStopped = false
  #timer: NodeJS.Timeout | undefined

  constructor(directory: string, tables: TableVerifier | undefined) {
    this.isInherited = tables !== undefined
    this.#directory = directory
    this.#tables = tables
  }

  confirm(onFault: (fault: DiskFault) => void): void {
    const tables = this.#tables
    const proceed = (fault?: DiskFault): void => {
      if (this.#isStopped) return
      if (fault !== undefined) onFault(fault)
      else if (tables === undefined || tables.isDone) this.#writeMarker()
      else this.#timer = setTimeout(() => tables.verifyNext(proceed), PAUSE_MS)
    }
    try {
      this.#confirmed = currentManifest(this.#directory)
    } catch (cause) {
      onFault(new DiskFault(`cannot read the state store: ${errorMessage(cause)}`, { cause }))
      return
    }
    proceed()
  }

  revoke(): void {
    this.#confirmed = undefined
    // Ignore a failure to remove the marker: the next process would detect the damage again.
    ignoringFileErrors(() => {
      fs.rmSync(path.join(this.#directory, MARKER), { force: true })
      syncDirectoryNow(this.#directory)
    })
  }

  stop(): void {
    this.#isStopped = true
    clearTimeout(this.#timer)
  }

  /**
   * Verifies the tables that compaction has replaced, and writes the marker if they are intact. The
   * next process can verify only the tables that remain.
   */
  onClosed(): void {
    if (this.#tables === undefined || this.#tables.verifyCompacted() !== undefined) return
    this.#writeMarker()
  }

  /** A marker that is lost or cannot be written only makes the next start slower. */
  #writeMarker(): void {
    const manifest = this.#confirmed
    if (manifest === undefined) return
    ignoringFileErrors(() => fs.writeFileSync(path.join(this.#directory, MARKER), manifest))
  }
}

/** A link that cannot be removed now is removed by the next start. */
function removeLinks(directory: string, isUnused: (name: string) => boolean): void {
  ignoringFileErrors(() => {
    for (const name of fs.readdirSync(directory)) {
      if (name.startsWith(LINK_PREFIX) && isUnused(name)) fs.rmSync(path.join(directory, name))
    }
  })
}

function ignoringFileErrors(run: () => void): void {
  try {
    run()
  } catch (error) {
    if (!isFileError(error)) throw error
  }
}

/** Matches the codes of system calls, such as ENOENT, but not those of Node.js itself. */
const isFileError = (error: unknown): boolean => /^E[A-Z]+$/.test(errorCode(error))
