import { errorOf, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import { hex } from '../../base/protocol/ids.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { isApplied } from '../../client/calls/rejections.ts'
import { bytes, json } from '../../client/codecs/codecs.ts'
import { claimPrefix, isClaimed, MARKER } from '../../client/keys/claim-prefix.ts'
import { type FileRecord, fileKey, isExtentList, LAYOUT } from './layout.ts'

/** Long enough to outlast a leader election, because one failed request aborts a whole transfer. */
export const REQUEST_TIMEOUT_MS = 30_000
const GRACE_MS_DEFAULT = 600_000
const ID_BYTES = 16

/** The state that a process keeps for one file store, shared by all calls. */
export class StoreState {
  readonly prefix: string
  readonly graceMs: number
  isClaimed = false
  /** The first file write or delete after this monotonic time starts the garbage collector. */
  collectAt = 0

  constructor(prefix: string, graceMs = GRACE_MS_DEFAULT) {
    this.prefix = prefix
    this.graceMs = graceMs
  }
}

/** Access to the keys of a file store, with the timeout and abort signal of one API call. */
export class Store {
  readonly records: KeyMesh
  readonly chunks: KeyMesh<Uint8Array>
  readonly state: StoreState
  readonly call: CallOptions
  /** `call` with strong consistency, so that reads do not depend on the client's default. */
  readonly strong: CallOptions & { readonly consistency: 'strong' }
  /** Lets a node limit the chunks of all its uploads. Resolves to the function that releases. */
  reserveMemory: ((bytes: number) => Promise<() => void>) | undefined
  readonly #root: KeyMesh

  constructor(kv: KeyMesh, state: StoreState, call: CallOptions = {}) {
    this.#root = kv
    this.records = kv.namespace(state.prefix, { codec: json() })
    this.chunks = kv.namespace(state.prefix, { codec: bytes })
    this.state = state
    this.call = { ...call, timeout: call.timeout ?? REQUEST_TIMEOUT_MS }
    this.strong = { ...this.call, consistency: 'strong' }
  }

  /**
   * How often a running upload or download renews the lease that keeps its chunks from being
   * deleted.
   */
  get renewalMs(): number {
    return Math.floor(this.state.graceMs / 4)
  }

  withSignal(signal: AbortSignal | undefined): Store {
    if (signal === this.call.signal) return this
    return new Store(this.#root, this.state, { ...this.call, signal })
  }

  /**
   * Rejects if the prefix holds keys that `keymesh/files` did not write. Needs only the read
   * permission.
   */
  async verify(): Promise<void> {
    this.state.isClaimed ||= await isClaimed(this.#root, this.state.prefix, LAYOUT, this.call)
  }

  /**
   * Claims the store's key prefix. Call before writing each new file, because somebody may have
   * deleted all keys, including the claim.
   */
  async claim(): Promise<void> {
    if (this.state.isClaimed && (await this.records.has(MARKER, this.strong))) return
    await claimPrefix(this.#root, this.state.prefix, LAYOUT, this.call)
    this.state.isClaimed = true
  }

  async file(path: string): Promise<FileRecord | undefined> {
    const value = await this.records.get(fileKey(path), this.strong)
    return value === undefined ? undefined : this.checkRecord(path, value)
  }

  checkRecord(path: string, value: unknown): FileRecord {
    const { etag, extents } = (value ?? {}) as Partial<FileRecord>
    if (typeof etag === 'string' && isExtentList(extents)) return value as FileRecord
    const key = JSON.stringify(this.state.prefix + fileKey(path))
    throw errorOf(
      failure(
        'undecodable',
        `the key ${key} is in the file store, but keymesh/files did not write it; remove the key`
      )
    )
  }

  /** Resolves with false if the key has changed. */
  deleteIfUnchanged(key: string, ifRevision: number): Promise<boolean> {
    return isApplied(this.records.delete(key, { ...this.call, ifRevision }))
  }

  newId(): string {
    return hex(this.records.runtime.randomBytes(ID_BYTES))
  }
}

/**
 * Awaits `work` and ignores any KeyMeshError. Use it for maintenance that is attempted again later.
 */
export async function bestEffort(work: Promise<unknown>): Promise<void> {
  try {
    await work
  } catch (error) {
    if (!(error instanceof KeyMeshError)) throw error
  }
}
