import { errorMessage } from '../base/platform/errors.ts'
import type { Logger } from '../base/platform/logger.ts'
import { equalBytes, utf8Text } from '../base/protocol/bytes.ts'
import { keyFields, withoutUserData } from '../base/protocol/keys/redaction.ts'
import { keyAfter, spanOfPrefix } from '../base/protocol/reads/scan.ts'
import type { KeyMesh } from '../client/api/api.ts'
import type { CallOptions } from '../client/api/key-api.ts'
import { keyPart } from '../client/calls/arguments.ts'
import { internalsOf } from '../client/calls/internals.ts'
import { isTemporary } from '../client/calls/promises.ts'
import { bytes } from '../client/codecs/codecs.ts'
import { MARKER, markerOf } from '../client/keys/claim-prefix.ts'
import { isCopiedStore } from '../client/keys/copy-cursors.ts'
import { endAbandonedUploads } from '../layers/files/abandoned-uploads.ts'
import { collectAll } from '../layers/files/collector.ts'
import { LAYOUT as FILES } from '../layers/files/layout.ts'
import { REQUEST_TIMEOUT_MS, Store, StoreState } from '../layers/files/store.ts'
import { isStandby } from '../layers/moments/read-seal.ts'
import { LAYOUT as TABLES } from '../layers/tables/catalogue.ts'
import { purgeAllIndexes } from '../layers/tables/migration.ts'
import { purgeAllDropped } from '../layers/tables/tombstones.ts'

const OPENING_BRACE = 0x7b
/** Skipping keys restarts the scan in all partitions, which pays only for a long run of them. */
const RUN_KEYS_MIN = 1_000
const RETRY_MS_FIRST = 200

interface Job {
  readonly kv: KeyMesh<Uint8Array>
  readonly call: CallOptions
  readonly logger: Logger
}

/** The search for stores, which a retry continues. */
interface Search {
  /** Undefined at the end. */
  start: Uint8Array | undefined
  readonly prefixes: string[]
}

/**
 * Deletes the keys that the layers have left for later, in all their stores: the chunks of deleted
 * files and of ended or abandoned uploads, and the keys of tables and indexes whose drop was
 * interrupted. It retries temporary
 * failures until `signal` is aborted. Resolves with false if it has logged any other failure.
 * It does nothing in a standby or a copy, which gets these deletions from its source.
 */
export async function deleteUnusedKeys(
  client: KeyMesh,
  logger: Logger,
  signal: AbortSignal
): Promise<boolean> {
  const kv = client.namespace('', { codec: bytes })
  const job = { kv, call: { signal, timeout: REQUEST_TIMEOUT_MS }, logger }
  const search: Search = { start: new Uint8Array(0), prefixes: [] }
  let isComplete = await persist(job, '', async () => {
    while (search.start !== undefined) await findStores(job, search, search.start)
    return true
  })
  for (const prefix of search.prefixes)
    if (!(await persist(job, prefix, () => cleanStore(job, prefix)))) isComplete = false
  return isComplete
}

/** Stores are not registered anywhere, so this looks for their markers among all keys. */
async function findStores({ kv, call }: Job, search: Search, start: Uint8Array): Promise<void> {
  let [run, runKeys]: [Uint8Array, number] = [new Uint8Array(0), 0]
  for await (const { key, keyBytes } of kv.scan({ ...call, start, keysOnly: true })) {
    search.start = keyAfter(keyBytes)
    // The prefix of a store has no brace, so none begins with this part of the key.
    const head = keyBytes.subarray(0, keyBytes.indexOf(OPENING_BRACE) + 1)
    if (head.length === 0) {
      if (key.endsWith(MARKER)) search.prefixes.push(key.slice(0, -MARKER.length))
    } else if (!equalBytes(head, run)) [run, runKeys] = [head, 1]
    else if (++runKeys === RUN_KEYS_MIN) {
      search.start = spanOfPrefix(head).end
      return
    }
  }
  search.start = undefined
}

/** Resolves with false if another collector is still working in the store. */
async function cleanStore({ kv, call }: Job, prefix: string): Promise<boolean> {
  if (await isCopiedStore(kv.namespace(prefix), call)) return true
  const value = await kv.get(prefix + MARKER, call)
  const marker = value && utf8Text(value)
  if (marker === markerOf(FILES)) {
    const store = new Store(kv.namespace('') as KeyMesh, new StoreState(prefix), call)
    await endAbandonedUploads(store)
    return await collectAll(store)
  }
  if (marker === markerOf(TABLES)) {
    await purgeAllIndexes(kv.namespace(prefix), call)
    await purgeAllDropped(kv.namespace(prefix), call)
  }
  return true
}

/**
 * Repeats `attempt` until it resolves with true. The pauses grow, so that the nodes do not keep
 * taking the same file from each other. Resolves with false after a permanent failure.
 */
async function persist(
  { kv, call: { signal }, logger }: Job,
  prefix: string,
  attempt: () => Promise<boolean>
): Promise<boolean> {
  const { runtime } = kv
  const { context } = internalsOf(kv, 'an erasure')
  const cluster = { context, timeoutMs: REQUEST_TIMEOUT_MS, signal }
  for (let pauseMs = RETRY_MS_FIRST; ; pauseMs = Math.min(2 * pauseMs, REQUEST_TIMEOUT_MS)) {
    try {
      if ((await isStandby(cluster)) || (await attempt())) return true
    } catch (error) {
      signal?.throwIfAborted()
      // Any error can come from a malformed record that a user has written into a store.
      const willRetry = isTemporary(error)
      const reason = withoutUserData(errorMessage(error))
      const fields = { ...keyFields(keyPart(prefix)), reason, willRetry }
      logger.log('warn', 'cannot erase unused keys', fields)
      if (!willRetry) return false
    }
    await runtime.sleep(Math.ceil(pauseMs * (0.5 + runtime.random() / 2)), { signal })
  }
}
