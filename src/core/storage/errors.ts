import { DiskFault } from '../../base/platform/disk.ts'
import type { LogId } from '../../base/protocol/ids.ts'
import type { BlockKeys } from '../state/rows/damage.ts'

/** The node cannot know whether other copies exist, so it must not advise erasing its own. */
export const KEEP_DIRECTORY =
  'Keep this data directory: it may hold the only copy of some writes. If the other nodes serve ' +
  'all partitions, start this node with another, empty data directory. Otherwise stop all nodes, ' +
  'and run `keymesh recover` with all their directories.'

/** The log is damaged or unreadable. The node must not start. */
export class LogCorrupt extends Error {
  override readonly name = 'LogCorrupt'
  /** The message without the advice to replace the node. */
  readonly problem: string

  constructor(problem: string, advice?: string) {
    super(advice === undefined ? problem : `${problem}. ${advice}`)
    this.problem = problem
  }
}

export function segmentDamaged(file: string, offset: number, reason: string): LogCorrupt {
  return new LogCorrupt(
    `log segment ${file} is damaged at byte ${offset}: ${reason}`,
    KEEP_DIRECTORY
  )
}

export function logTruncated(last: number, durable: number): LogCorrupt {
  return new LogCorrupt(
    `the log ends at record ${last}, but record ${durable} had already been synced: part of ` +
      'the log was lost or restored from an older copy',
    KEEP_DIRECTORY
  )
}

export function segmentTooNew(file: string, version: number): LogCorrupt {
  return new LogCorrupt(
    `log segment ${file} has format version ${version}, written by a newer version of KeyMesh. ` +
      'Start the version that wrote it, or a newer one.'
  )
}

/** The store as a whole is damaged, so the node must be replaced or recovered. */
export class StoreDamaged extends DiskFault {
  /** The message without the advice to replace the node. */
  readonly problem: string

  constructor(problem: string, options: ErrorOptions = {}) {
    super(`${problem}. ${KEEP_DIRECTORY}`, { ...options, isDamage: true })
    this.problem = problem
  }
}

/** The node cannot go on until it opens its store again, which repairs or adapts it. */
export class StoreNeedsRestart extends DiskFault {
  /** A text names a problem that is no damage. */
  constructor(cause: StoreDamaged | EntriesDamaged | string) {
    const isDamage = typeof cause !== 'string'
    const remedy = isDamage ? 'repairs the file' : 'reduces them'
    const advice = `Start the node again with the same directory: it then ${remedy}.`
    super(`${isDamage ? cause.problem : cause}. ${advice}`, isDamage ? { cause, isDamage } : {})
  }
}

/** A running node has read a damaged record. Its next start treats the entries as a hole. */
export class EntriesDamaged extends DiskFault {
  readonly problem: string
  readonly group: LogId
  /** The first entry that could not be read. */
  readonly index: number

  constructor({ problem }: LogCorrupt, group: LogId, index: number) {
    super(problem, { isDamage: true })
    this.problem = problem
    this.group = group
    this.index = index
  }
}

/** Another process, or another node in this process, has the store open. */
export class StoreLocked extends Error {
  override readonly name = 'StoreLocked'
}

/** The store was written by a newer version of KeyMesh, in a format this one does not know. */
export class StoreNewer extends Error {
  override readonly name = 'StoreNewer'
}

/** The platform or the file system lacks a feature that the store needs. */
export class StoreUnsupported extends Error {
  override readonly name = 'StoreUnsupported'
}

/** A block of the key index does not match its checksum. The index can be built again. */
export class IndexDamaged extends DiskFault {
  readonly block: BlockKeys

  constructor(reason: string, block: BlockKeys) {
    super(`the key index is damaged (${reason})`, { isDamage: true })
    this.block = block
  }
}
