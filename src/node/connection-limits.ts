import type { ListenerName } from './listener-urls.ts'

/** File descriptors reserved for LevelDB, the log, and links to nodes and clients. */
const RESERVED_FILES = 3_500
const FILE_SHARE_MIN = 1 / 4
/** The part of the reserve that links leave to the storage. LevelDB maps its tables instead. */
const STORAGE_FILES = 500
const AMPLE_FILES = 32_768
const EXTRA_FILES_MAX = 8_192
const VERIFIED_TABLES_MIN = 16
const WEIGHTS: Readonly<Record<ListenerName, number>> = { http: 4, redis: 4, s3: 1, monitor: 0.25 }

/**
 * Returns how many sockets the listener `name` may have open. The listeners that have an address
 * share the file descriptors, and leave some free, because the node's storage fails without them.
 */
export function socketLimit(
  name: ListenerName,
  addresses: Readonly<Partial<Record<ListenerName, unknown>>>,
  filesMax = openFilesMax()
): number {
  const shared = filesMax - reserveOf(filesMax) - 2 * extraStorageFiles(filesMax)
  const open = (Object.keys(WEIGHTS) as ListenerName[]).filter((it) => addresses[it] !== undefined)
  return Math.floor((shared * WEIGHTS[name]) / open.reduce((sum, it) => sum + WEIGHTS[it], 0))
}

const reserveOf = (filesMax: number): number =>
  Math.min(RESERVED_FILES, filesMax * (1 - FILE_SHARE_MIN))

const storageFilesOf = (filesMax: number): number =>
  Math.min(STORAGE_FILES, reserveOf(filesMax) / 3)

/**
 * Returns how many files the storage may keep open for its own reads beyond its reserve, and
 * equally many for LevelDB. Only a limit far above the reserve allows any.
 */
export function extraStorageFiles(filesMax = openFilesMax()): number {
  return filesMax < AMPLE_FILES ? 0 : Math.min(EXTRA_FILES_MAX, Math.floor(filesMax / 16))
}

/**
 * The value files take a quarter of the storage's reserve. The log and compactions need the rest.
 */
export function openValueFilesMax(filesMax = openFilesMax()): number {
  return Math.ceil(storageFilesOf(filesMax) / 4 + extraStorageFiles(filesMax) / 2)
}

/** How many tables stay open, so that reads can be verified. */
export const verifiedTablesMax = (filesMax: number = openFilesMax()): number =>
  VERIFIED_TABLES_MIN + Math.floor(extraStorageFiles(filesMax) / 2)

/**
 * Returns how many connections a libp2p address may accept. A node with users has a second address,
 * so each gets half of what the storage leaves, or more if descriptors are plentiful.
 */
export function linkSocketLimit(filesMax = openFilesMax()): number {
  const links = reserveOf(filesMax) - storageFilesOf(filesMax)
  return Math.floor(Math.max(links / 2, filesMax / 16))
}

/** Returns the soft limit on open files, or Infinity if it is unlimited or unknown. */
export function openFilesMax(): number {
  // `excludeNetwork` avoids a reverse DNS lookup for every socket. The Node.js types do not declare
  // it.
  const report = Object.assign(process.report, { excludeNetwork: true })
  const { userLimits } = report.getReport() as {
    readonly userLimits?: { readonly open_files?: { readonly soft?: unknown } }
  }
  const soft = userLimits?.open_files?.soft
  return typeof soft === 'number' ? soft : Number.POSITIVE_INFINITY
}
