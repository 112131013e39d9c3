import { LruMap } from '../../base/platform/lru-map.ts'
import { BUCKETS } from '../../layers/files/layout.ts'
import type { Store } from '../../layers/files/store.ts'
import { quote } from '../http/bad-request.ts'
import { S3Error } from './errors.ts'
import { possibleBuckets } from './host.ts'
import { hasFiles } from './operations/buckets.ts'
import type { S3Request } from './request.ts'

const FOLDERS_MAX = 1_000
/** Looking for a folder asks every partition, which is too slow for each request. */
const ABSENCE_MS = 10_000

/**
 * Refuses a request whose host name is in no known domain and begins with the name of another
 * bucket than its path. If that request is virtual-hosted, reading it as path-style would take the
 * first folder of its key for the bucket.
 */
export class HostGuard {
  /** When each folder was last seen not to exist. */
  readonly #absent = new LruMap<string, number>(FOLDERS_MAX)

  async check(store: Store, { host, bucket }: S3Request): Promise<void> {
    if (host.style !== 'unknown') return
    const names = possibleBuckets(host.name).filter((name) => name !== bucket)
    const exists = await Promise.all(names.map((name) => this.#exists(store, name)))
    const found = names.find((_, i) => exists[i])
    if (found === undefined) return
    const message =
      `the host name ${quote(host.name)} begins with the bucket ${quote(found)}, but is in no ` +
      "known domain; start the nodes with --s3-domain and the host name of the client's endpoint"
    throw new S3Error('InvalidRequest', message)
  }

  async #exists(store: Store, bucket: string): Promise<boolean> {
    if (await store.records.has(BUCKETS + bucket, store.strong)) return true
    const folder = `${bucket}/${store.state.prefix}`
    const now = performance.now()
    if (now - (this.#absent.get(folder) ?? Number.NEGATIVE_INFINITY) < ABSENCE_MS) return false
    if (await hasFiles(store, bucket)) return true
    this.#absent.set(folder, now)
    return false
  }
}
