import type { ListenerName } from './listener-urls.ts'

/** File descriptors reserved for LevelDB, the log, and links to nodes and clients. */
const RESERVED_FILES = 3_500
const FILE_SHARE_MIN = 1 / 4
const WEIGHTS: Readonly<Record<ListenerName, number>> = { http: 4, redis: 4, s3: 1 }

/**
 * Returns how many sockets the listener `name` may have open. The listeners that have an address
 * share the file descriptors, and leave some free, because the node's storage fails without them.
 */
export function socketLimit(
  name: ListenerName,
  addresses: Readonly<Partial<Record<ListenerName, unknown>>>,
  filesMax = openFilesMax()
): number {
  const shared = Math.max(filesMax - RESERVED_FILES, filesMax * FILE_SHARE_MIN)
  const open = (Object.keys(WEIGHTS) as ListenerName[]).filter((it) => addresses[it] !== undefined)
  return Math.floor((shared * WEIGHTS[name]) / open.reduce((sum, it) => sum + WEIGHTS[it], 0))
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
