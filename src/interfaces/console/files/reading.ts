import { type Api, ApiError, type Call } from '../connection/api.ts'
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
  /** The browser decompresses such a file, unless it is requested with `raw`. */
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
  const query = { prefix: store, after: start, limit: PAGE_ENTRIES + 1 }
  const page = await api.json<FolderPage>(urlOf(folder), { query, signal })
  const found = page.entries.filter(({ name }) => name.startsWith(path.slice(folder.length)))
  const entries = found.slice(0, PAGE_ENTRIES)
  return { entries, next: found.length > PAGE_ENTRIES ? entries.at(-1)?.path : undefined }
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

function openStored(api: Api, { store, path, contentEncoding }: StoredFile, call: Call) {
  return api.call(urlOf(path), {
    ...call,
    query: { prefix: store, raw: contentEncoding && 'true' }
  })
}

/** Rejects with `unavailable` if the body breaks off. */
async function* piecesOf({ body }: Response): AsyncGenerator<Blob> {
  if (body === null) return
  const reader = body.getReader()
  try {
    for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
      // The browser can move a blob to disk, unlike an array.
      yield new Blob([piece.value])
    }
  } catch (cause) {
    throw new ApiError('unavailable', 'the transfer broke off', { cause })
  }
}

/** Reads at most `bytesMax` bytes. A compressed file is decompressed if the browser can do that. */
export async function readStart(
  api: Api,
  file: StoredFile,
  bytesMax: number,
  signal: AbortSignal
): Promise<Blob> {
  const readStored = async (): Promise<Blob> => {
    const headers = file.size > bytesMax ? { range: `bytes=0-${bytesMax - 1}` } : {}
    return await (await openStored(api, file, { headers, signal })).blob()
  }
  if (file.contentEncoding === undefined) return await readStored()
  const enough = new AbortController()
  const call = { query: { prefix: file.store }, signal: AbortSignal.any([signal, enough.signal]) }
  try {
    let start = new Blob([])
    for await (const piece of piecesOf(await api.call(urlOf(file.path), call))) {
      start = new Blob([start, piece])
      if (start.size >= bytesMax) break
    }
    return start.slice(0, bytesMax)
  } catch {
    // The browser reports bytes that it cannot decompress as a network error.
    return await readStored()
  } finally {
    enough.abort()
  }
}

/** Reads the stored bytes of a file. After a failure, it continues through any node. */
export class Transfer {
  readonly file: StoredFile
  #pieces: Blob[] = []
  #bytes = 0
  #etag = ''

  constructor(file: StoredFile) {
    this.file = file
  }

  async run(api: Api, signal: AbortSignal, onProgress: (bytes: number) => void): Promise<Blob> {
    const rest = { range: `bytes=${this.#bytes}-`, 'if-range': this.#etag }
    const headers = this.#bytes === 0 ? {} : rest
    const response = await openStored(api, this.file, { headers, signal })
    // The node sends the whole file if that has been replaced meanwhile.
    if (response.status !== 206) {
      this.#pieces = []
      this.#bytes = 0
      this.#etag = response.headers.get('etag') ?? ''
    }
    for await (const piece of piecesOf(response)) {
      this.#pieces.push(piece)
      this.#bytes += piece.size
      onProgress(this.#bytes)
    }
    return new Blob(this.#pieces)
  }
}

export const bytesOfBlob = async (blob: Blob): Promise<ByteString> =>
  fromArray(new Uint8Array(await blob.arrayBuffer()))
