import { Readable } from 'node:stream'
import { invalid } from '../../base/protocol/errors.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import {
  checkInteger,
  checkNames,
  checkSignal,
  checkTimeout
} from '../../client/calls/arguments.ts'
import { refuseInTransaction } from '../../client/calls/enclosing.ts'
import { checkVersion, internalsOf } from '../../client/calls/internals.ts'
import { checkPrefix } from '../../client/keys/claim-prefix.ts'
import { checkBoolean } from '../../client/keys/scan.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'
import type {
  FileCallOptions,
  Files,
  FilesOptions,
  ListFilesOptions,
  ReadFileOptions,
  StoredFile
} from './api.ts'
import { checkAttributes, checkFolder, checkNewPath, checkPath, conditionOf } from './arguments.ts'
import { deleteFile, deleteImmediately, writeFile } from './changes.ts'
import { collect } from './collector.ts'
import { withContent } from './content.ts'
import { download, openVersion } from './download.ts'
import { type FileRecord, PREFIX_DEFAULT } from './layout.ts'
import { infoOf, listFolder } from './listing.ts'
import { REQUEST_TIMEOUT_MS, Store, StoreState } from './store.ts'

const GRACE_MS_MIN = 1_000
const GRACE_MS_MAX = 86_400_000

/**
 * Opens a store of files. Rejects with `invalid_argument` if its prefix holds other keys.
 * @example
 * const files = await openFiles(kv)
 * await files.write('notes/today.txt', 'hello')
 */
export async function openFiles<V>(kv: KeyMesh<V>, options: FilesOptions = {}): Promise<Files> {
  checkVersion(kv, 'client')
  if (typeof kv?.namespace !== 'function') {
    throw invalid(
      'the first argument of openFiles must be a client, such as the result of "await connect()"'
    )
  }
  checkNames(options, ['prefix', 'timeout', 'grace', 'signal'])
  const { prefix = PREFIX_DEFAULT } = options
  checkPrefix(prefix)
  const graceMs = checkInteger(options.grace, 'grace', GRACE_MS_MIN, GRACE_MS_MAX)
  const timeout = checkTimeout(options.timeout) ?? REQUEST_TIMEOUT_MS
  const store = new Store(kv.namespace(''), new StoreState(prefix, graceMs), { timeout })
  await outsideTransactions(() => store.withSignal(checkSignal(options.signal)).verify())
  return filesOf(store)
}

function filesOf(base: Store): Files {
  const { context } = internalsOf(base.records, 'openFiles')
  return {
    write: (name, content, options = {}) =>
      withContent(content, async (read) => {
        refuseInTransaction(context, 'files.write')
        const store = storeFor(base, options, ['type', 'metadata', 'ifMatch', 'ifNoneMatch'])
        const path = checkNewPath(name)
        const type = options.type ?? (content instanceof Blob ? content.type : undefined)
        const attributes = checkAttributes(path, { ...options, type })
        const file = { path, attributes, condition: conditionOf(options) }
        return infoOf(path, await writeFile(store, { ...file, source: read(options.signal) }))
      }),
    open: async (name, options = {}) => {
      const path = checkPath(name)
      const record = await storeFor(base, options, []).file(path)
      return record && storedFile(base, path, record)
    },
    delete: async (name, options = {}) => {
      refuseInTransaction(context, 'files.delete')
      const store = storeFor(base, options, ['ifMatch', 'immediate'])
      const target = { path: checkPath(name), condition: conditionOf(options) }
      const remove = checkBoolean(options.immediate, 'immediate') ? deleteImmediately : deleteFile
      return { existed: await remove(store, target) }
    },
    list: (folder = '', options = {}) => list(base, folder, options),
    collect: async (options = {}) => {
      refuseInTransaction(context, 'files.collect')
      const store = storeFor(base, options, ['immediate'])
      return { chunks: await collect(store, checkBoolean(options.immediate, 'immediate')) }
    }
  }
}

function storeFor(base: Store, options: FileCallOptions, names: readonly string[]): Store {
  checkNames(options, [...names, 'signal'])
  return base.withSignal(checkSignal(options.signal))
}

async function* list(base: Store, folder: string, options: ListFilesOptions) {
  const store = storeFor(base, options, ['recursive', 'after', 'limit'])
  const recursive = checkBoolean(options.recursive, 'recursive')
  const after = options.after ? checkPath(options.after) : ''
  let remaining = checkInteger(options.limit, 'limit', 1) ?? Number.POSITIVE_INFINITY
  for await (const entry of listFolder(store, checkFolder(folder), { recursive, after })) {
    yield entry
    if (--remaining === 0) return
  }
}

function storedFile(base: Store, path: string, record: FileRecord): StoredFile {
  const version = openVersion(base, path, record)
  const read = (options: ReadFileOptions = {}) => {
    const store = storeFor(base, options, ['start', 'end'])
    const start = checkInteger(options.start, 'start', 0) ?? 0
    const given = options.end === Number.POSITIVE_INFINITY ? undefined : options.end
    const end = Math.min(checkInteger(given, 'end', start) ?? record.size, record.size)
    return { size: Math.max(0, end - start), pieces: download(store, version, { start, end }) }
  }
  const bytes = async (options?: ReadFileOptions): Promise<Buffer> => {
    const { size, pieces } = read(options)
    const all = Buffer.alloc(size)
    let offset = 0
    for await (const piece of pieces) {
      all.set(piece, offset)
      offset += piece.length
    }
    return all
  }
  return {
    ...infoOf(path, record),
    stream: (options) => Readable.from(read(options).pieces, { objectMode: false }),
    bytes,
    text: async (options) => (await bytes(options)).toString()
  }
}
