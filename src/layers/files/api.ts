import type { Readable } from 'node:stream'

/** Options of `openFiles`. */
export interface FilesOptions extends FileCallOptions {
  /** All keys of the store begin with this prefix. Default: `files/`. */
  prefix?: string | undefined
  /** Time limit in milliseconds for each request, not for a whole transfer. Default: 30,000. */
  timeout?: number | undefined
  /**
   * Milliseconds for which the chunks of a replaced file, a deleted file or an interrupted upload
   * are kept. From 1,000 to 86,400,000 (one day). Default: 600,000.
   */
  grace?: number | undefined
}

/** Options of every call of a store. */
export interface FileCallOptions {
  /** Cancels the call. A cancelled write leaves the previous file in place. */
  signal?: AbortSignal | undefined
}

/** Strings are stored as UTF-8. Node.js streams and web streams are async iterables. */
export type FileContent =
  | string
  | Uint8Array
  | ArrayBuffer
  | Blob
  | Iterable<Uint8Array | string>
  | AsyncIterable<Uint8Array | string>

interface ChangeOptions extends FileCallOptions {
  /** Rejects with `ConflictError` unless the file has this `etag`. `*` matches any file. */
  ifMatch?: string
}

/** Options of `delete`. */
export interface DeleteFileOptions extends ChangeOptions {
  /** Frees the space now instead of after `grace`, so running reads fail. */
  immediate?: boolean | undefined
}

/** Options of `write`. */
export interface WriteFileOptions extends ChangeOptions {
  /** Rejects with `ConflictError` if the file exists. */
  ifNoneMatch?: '*'
  /** The media type. By default it is derived from the extension of the path. */
  type?: string | undefined
  /** Up to 8 KiB of your own fields. Their names must be valid lower-case HTTP header names. */
  metadata?: Readonly<Record<string, string>> | undefined
}

/** Options of `stream`, `bytes` and `text`. */
export interface ReadFileOptions extends FileCallOptions {
  /** The offset of the first byte. Default: 0. */
  start?: number | undefined
  /** The offset after the last byte, as in `Blob.slice`. Default: the size of the file. */
  end?: number | undefined
}

/** Options of `list`. */
export interface ListFilesOptions extends FileCallOptions {
  /** Lists the files at any depth, and no folders. */
  recursive?: boolean | undefined
  /** Continues after the entry with this `path`. */
  after?: string | undefined
  /** Maximum number of entries. Default: no limit. */
  limit?: number | undefined
}

/** Options of `collect`. */
export interface CollectOptions extends FileCallOptions {
  /** Does not wait for the `grace` of replaced and deleted files, so their readers may fail. */
  immediate?: boolean | undefined
}

/** Describes one version of a file. */
export interface FileInfo {
  /** The path within the store, without a leading slash. */
  readonly path: string
  /** The length in bytes. */
  readonly size: number
  /** The MD5 of the content in hex; after an S3 multipart upload, a digest of the parts. */
  readonly etag: string
  /** The media type. */
  readonly type: string
  /** When the file was written, in Unix ms on the writer's clock. */
  readonly modified: number
  /** The fields that the writer passed as `metadata`. */
  readonly metadata: Readonly<Record<string, string>>
}

/** One version of a file. It never returns bytes of another version. */
export interface StoredFile extends FileInfo {
  /** Streams the content. A chunk that does not match its hash fails with `undecodable`. */
  stream(options?: ReadFileOptions): Readable
  /** Reads the content into memory. */
  bytes(options?: ReadFileOptions): Promise<Uint8Array>
  /** Reads the content into memory, and decodes it as UTF-8. */
  text(options?: ReadFileOptions): Promise<string>
}

/** `name` is relative to the listed folder. The `name` and `path` of a folder end with a slash. */
export type FolderEntry =
  | (FileInfo & { readonly kind: 'file'; readonly name: string })
  | { readonly kind: 'folder'; readonly name: string; readonly path: string }

/** A store of files. Calls reject with `KeyMeshError`. */
export interface Files {
  /**
   * Creates or replaces a file atomically, once all of `content` is stored.
   * @example
   * await files.write('photos/cat.jpg', createReadStream('cat.jpg'), { ifNoneMatch: '*' })
   */
  write(path: string, content: FileContent, options?: WriteFileOptions): Promise<FileInfo>
  /**
   * Returns the file's current version, or undefined if there is no such file. Nothing has to be
   * closed.
   */
  open(path: string, options?: FileCallOptions): Promise<StoredFile | undefined>
  /** Deletes a file. Its chunks are collected after `grace`, unless `immediate` is set. */
  delete(path: string, options?: DeleteFileOptions): Promise<{ readonly existed: boolean }>
  /**
   * Lists a folder, by default the root, in the byte order of the paths. The list is not a
   * snapshot.
   */
  list(folder?: string, options?: ListFilesOptions): AsyncIterableIterator<FolderEntry>
  /** Deletes the chunks that no file or upload needs, and counts them. */
  collect(options?: CollectOptions): Promise<{ readonly chunks: number }>
}
