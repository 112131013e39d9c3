import { KeyMeshError } from '../../base/protocol/errors.ts'
import type { Change } from '../../client/api.ts'
import type { Store } from './store.ts'

const RETRY_MS = 250

export type KeyChange = Exclude<Change<Uint8Array>, { type: 'progress' }>

export interface FeedReader {
  /** Catches up with the stored keys, at the start and whenever the watch has lost its position. */
  load(revision: number): Promise<void>
  /** Receives the changes after the revision of the last `load`, in commit order. */
  apply(change: KeyChange): Promise<void> | void
  /** Called if the feed ends with an error after it became ready. `close` does not trigger it. */
  fail(error: unknown): void
}

/**
 * Returns a put of an empty value. The revision of that put marks a position among the changes
 * under `prefix`.
 */
export const bookmarkOf = (prefix: string) => ({ put: `${prefix}~`, value: new Uint8Array(0) })

/** Follows the keys below a prefix within one partition, also across restarts of the cluster. */
export class Feed {
  readonly #store: Store
  readonly #prefix: string
  readonly #reader: FeedReader
  readonly #stop = new AbortController()

  constructor(store: Store, prefix: string, reader: FeedReader) {
    this.#store = store
    this.#prefix = prefix
    this.#reader = reader
  }

  /** Resolves after the first `load`. */
  start(): Promise<void> {
    return new Promise((resolve, reject) => {
      let fail = reject
      const onLoaded = (): void => {
        fail = (error) => this.#reader.fail(error)
        resolve()
      }
      this.#run(onLoaded).catch((error) => (this.#stop.signal.aborted ? resolve() : fail(error)))
    })
  }

  close(): void {
    this.#stop.abort()
  }

  async #run(onLoaded: () => void): Promise<never> {
    for (;;) {
      try {
        await this.#follow(onLoaded)
      } catch (error) {
        if (!isTemporary(error)) throw error
        await this.#store.kv.runtime.sleep(RETRY_MS, { signal: this.#stop.signal })
      }
    }
  }

  async #follow(onLoaded: () => void): Promise<void> {
    const { kv, options } = this.#store
    let loaded: number | undefined
    for await (const change of kv.watch({ prefix: this.#prefix, signal: this.#stop.signal })) {
      if (loaded === undefined) {
        const [{ revision }] = await kv.batch([bookmarkOf(this.#prefix)], options)
        await this.#reader.load(revision)
        loaded = revision
        onLoaded()
      } else if (change.type !== 'progress' && change.revision > loaded) {
        await this.#reader.apply(change)
      }
    }
  }
}

function isTemporary(error: unknown): boolean {
  if (!(error instanceof KeyMeshError)) return false
  return error.retryable || error.code === 'compacted' || error.code === 'unknown_outcome'
}
