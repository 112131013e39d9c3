import { utf8 } from '../../base/protocol/bytes.ts'
import { keyAfter, spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import type { FileInfo, FolderEntry } from './api.ts'
import { FILES, type FileRecord, fileKey } from './layout.ts'
import { scanFolders } from './scan-folders.ts'
import type { Store } from './store.ts'

const SCAN_RECORDS_MAX = 512
/** Subfolders with fewer files than this are cheaper to read than to skip. */
const RECORDS_PER_ENTRY = 32
/** Enough to tell whether subfolders are large, and few enough for the nodes to merge the scan. */
const FIRST_STEP: ScanStep = { limit: 2 * RECORDS_PER_ENTRY, skipsFolders: false }

export interface ListQuery {
  readonly prefix: string
  /**
   * Paths that are equal up to the first delimiter after `prefix` form one folder. '' disables
   * folders.
   */
  readonly delimiter: string
  /** The path of the last entry that the caller already has, or an empty string. */
  readonly after: string
}

interface ScanStep {
  readonly limit: number
  readonly skipsFolders: boolean
}

export interface Page<T> {
  readonly items: readonly T[]
  readonly hasMore: boolean
}

export function infoOf(path: string, record: FileRecord): FileInfo {
  const { size, etag, type, modified, metadata = {} } = record
  return { path, size, etag, type, modified, metadata }
}

/**
 * Lists files and folders. Folders are derived from the file paths. The cost grows with the number
 * of entries listed, not with the contents of subfolders: a scan starts after the last subfolder,
 * and its limit follows the number of entries that the previous scan found. If that found large
 * subfolders, the nodes skip the contents of the next ones.
 */
export async function* listEntries(store: Store, query: ListQuery): AsyncGenerator<FolderEntry> {
  const { prefix } = query
  let last = query.after
  let step = FIRST_STEP
  for (;;) {
    let scanned = 0
    let listed = 0
    for await (const entry of scanRecords(store, { ...query, after: last }, step)) {
      scanned++
      const file = entry.key.slice(FILES.length).toWellFormed()
      const folder = folderOf(file, query)
      if (folder === last) continue
      listed++
      last = folder ?? file
      const name = last.slice(prefix.length)
      if (folder !== undefined) yield { kind: 'folder', name, path: folder }
      else yield { kind: 'file', name, ...infoOf(file, store.checkRecord(file, entry.value)) }
    }
    if (scanned < step.limit) return
    step = nextStep(step, listed)
  }
}

function nextStep({ limit, skipsFolders }: ScanStep, listed: number): ScanStep {
  // A scan that skips does not show how large the subfolders are, so the next one finds out.
  if (skipsFolders) return FIRST_STEP
  const records = listed * RECORDS_PER_ENTRY
  if (records <= limit) return { ...FIRST_STEP, skipsFolders: true }
  return { limit: Math.min(records, SCAN_RECORDS_MAX), skipsFolders: false }
}

function scanRecords(store: Store, query: ListQuery, { limit, skipsFolders }: ScanStep) {
  const { records, strong } = store
  const range = { prefix: fileKey(query.prefix), start: startAfter(query), limit }
  if (!skipsFolders) return records.scan({ ...range, ...strong })
  return scanFolders(records, { ...range, ...strong }, query.delimiter)
}

/** Omits the empty objects with which S3 clients represent folders. */
export async function* listFolder(
  store: Store,
  folder: string,
  { recursive = false, after = '' }: { readonly recursive?: boolean; readonly after?: string }
): AsyncGenerator<FolderEntry> {
  const query = { prefix: folder, delimiter: recursive ? '' : '/', after }
  for await (const entry of listEntries(store, query)) {
    if (entry.kind === 'folder' || entry.size > 0 || !entry.path.endsWith('/')) yield entry
  }
}

export async function takePage<T>(all: AsyncIterable<T>, limit: number): Promise<Page<T>> {
  const items: T[] = []
  for await (const item of all) {
    if (items.length === limit) return { items, hasMore: true }
    items.push(item)
  }
  return { items, hasMore: false }
}

/** The folder under which `path` is listed, if any. */
export function folderOf(
  path: string,
  { prefix, delimiter }: Omit<ListQuery, 'after'>
): string | undefined {
  if (delimiter === '' || !path.startsWith(prefix)) return undefined
  const at = path.indexOf(delimiter, prefix.length)
  return at < 0 ? undefined : path.slice(0, at + delimiter.length)
}

function startAfter(query: ListQuery): Uint8Array {
  const folder = folderOf(query.after, query)
  if (folder === undefined) return keyAfter(utf8(fileKey(query.after)))
  // UTF-8 never contains the byte 0xff, so the span has an end.
  return spanOfPrefix(utf8(fileKey(folder))).end as Uint8Array
}
