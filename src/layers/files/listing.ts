import { utf8 } from '../../base/protocol/bytes.ts'
import { keyAfter, spanOfPrefix } from '../../base/protocol/scan.ts'
import type { FileInfo, FolderEntry } from './api.ts'
import { FILES, type FileRecord, fileKey } from './layout.ts'
import type { Store } from './store.ts'

const FIRST_SCAN_RECORDS = 32
const SCAN_RECORDS_MAX = 512
/** Subfolders with fewer files than this are cheaper to read than to skip with a new scan. */
const RECORDS_PER_ENTRY = 16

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
 * and its limit follows the number of entries that the previous scan found. Between large
 * subfolders, scans are therefore short enough for the nodes to merge them from cached keys.
 */
export async function* listEntries(store: Store, query: ListQuery): AsyncGenerator<FolderEntry> {
  const { prefix } = query
  let last = query.after
  for (let limit = FIRST_SCAN_RECORDS; ; ) {
    const range = { prefix: fileKey(prefix), start: startAfter(last, query), limit }
    let scanned = 0
    let listed = 0
    for await (const entry of store.records.scan({ ...range, ...store.strong })) {
      scanned++
      const file = entry.key.slice(FILES.length)
      const folder = folderOf(file, query)
      if (folder === last) continue
      listed++
      last = folder ?? file
      const name = last.slice(prefix.length)
      if (folder !== undefined) yield { kind: 'folder', name, path: folder }
      else yield { kind: 'file', name, ...infoOf(file, store.checkRecord(file, entry.value)) }
    }
    if (scanned < limit) return
    limit = Math.min(listed * RECORDS_PER_ENTRY, SCAN_RECORDS_MAX)
  }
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

function startAfter(path: string, query: ListQuery): Uint8Array {
  const folder = folderOf(path, query)
  if (folder === undefined) return keyAfter(utf8(fileKey(path)))
  // UTF-8 never contains the byte 0xff, so the span has an end.
  return spanOfPrefix(utf8(fileKey(folder))).end as Uint8Array
}
