import type { Api } from '../connection/api.ts'
import { type ByteString, fromArray } from '../text/bytes.ts'

export interface FileName {
  /** The key prefix of the store. */
  readonly store: string
  readonly path: string
}

export interface StoredFile extends FileName {
  readonly size: number
  readonly type: string
  readonly modified: number
  readonly etag: string
  /** The browser decompresses such a file, so its content is not `size` bytes long. */
  readonly contentEncoding: string | undefined
}

export type FolderEntry = { readonly name: string; readonly path: string } & (
  | { readonly kind: 'folder' }
  | { readonly kind: 'file'; readonly size: number; readonly modified: number }
)

export interface FolderPage {
  readonly entries: readonly FolderEntry[]
  readonly next?: string | undefined
}

const PAGE_ENTRIES = 100

/** Slashes are encoded too, because the browser would resolve `..` between them. */
const urlOf = (path: string): string => `/v1/files/${encodeURIComponent(path.toWellFormed())}`

/** Lists the entries of a folder whose paths start with `path`, which may end within a name. */
export async function listFiles(
  api: Api,
  { store, path }: FileName,
  after: string | undefined,
  signal: AbortSignal
): Promise<FolderPage> {
  const folder = path.replace(/[^/]*$/, '')
  const start = after ?? (path === folder ? undefined : pathBefore(path))
  const query = { prefix: store, after: start, limit: PAGE_ENTRIES }
  const page = await api.json<FolderPage>(urlOf(folder), { query, signal })
  const entries = page.entries.filter(({ name }) => name.startsWith(path.slice(folder.length)))
  return { entries, next: entries.at(-1) === page.entries.at(-1) ? page.next : undefined }
}

/** A path just below `path`, because a listing can only start after a path. */
export function pathBefore(path: string): string {
  const characters = [...path]
  const code = characters.pop()?.codePointAt(0) ?? 0
  // Skip the surrogates, and a leading slash, which the node would remove.
  const previous =
    code === 0xe000 ? 0xd7ff : code === 0x30 && characters.length === 0 ? 0x2e : code - 1
  return characters.join('') + (previous < 0 ? '' : String.fromCodePoint(previous, 0x10ffff))
}

/** Resolves with null if the file does not exist. */
export async function readFile(
  api: Api,
  name: FileName,
  signal: AbortSignal
): Promise<StoredFile | null> {
  const call = { query: { prefix: name.store }, signal }
  let response = await api.send(urlOf(name.path), { ...call, method: 'HEAD' })
  if (response.status === 404) return null
  // Repeat a failed request as a GET, because only that has an error message.
  if (!response.ok) response = await api.call(urlOf(name.path), call)
  await response.body?.cancel()
  const { headers } = response
  return {
    ...name,
    size: Number(headers.get('content-length')),
    type: headers.get('content-type') ?? '',
    modified: Date.parse(headers.get('last-modified') ?? ''),
    etag: headers.get('etag') ?? '',
    contentEncoding: headers.get('content-encoding') ?? undefined
  }
}

export function openFile(api: Api, file: FileName, signal: AbortSignal, headers = {}) {
  return api.call(urlOf(file.path), { query: { prefix: file.store }, headers, signal })
}

/** Reads at most `bytesMax` bytes, however much a compressed file expands to. */
export async function readStart(
  api: Api,
  file: StoredFile,
  bytesMax: number,
  signal: AbortSignal
): Promise<Blob> {
  const isRanged = file.size > bytesMax && file.contentEncoding === undefined
  const headers = isRanged ? { range: `bytes=0-${bytesMax - 1}` } : {}
  const reader = (await openFile(api, file, signal, headers)).body?.getReader()
  const pieces: Uint8Array<ArrayBuffer>[] = []
  for (let length = 0; reader !== undefined && length < bytesMax;) {
    const { value } = await reader.read()
    if (value === undefined) break
    pieces.push(value)
    length += value.length
  }
  await reader?.cancel()
  return new Blob(pieces).slice(0, bytesMax)
}

export const bytesOfBlob = async (blob: Blob): Promise<ByteString> =>
  fromArray(new Uint8Array(await blob.arrayBuffer()))
