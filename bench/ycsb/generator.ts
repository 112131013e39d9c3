import { serve, settingsOf } from '../rig/generator.ts'
import { openClient } from '../rig/keymesh.ts'
import { connectEtcd } from './etcd-client.ts'
import { type DataSet, Operations, type Store } from './operations.ts'
import { type Pace, type Recording, record } from './recorder.ts'
import type { Distribution, Mix } from './workloads.ts'

// The process that calls one subject. It lives for the whole run, and remembers what it inserted.

export type Endpoint =
  | { readonly type: 'etcd'; readonly urls: readonly string[] }
  | { readonly type: 'keymesh'; readonly seeds: readonly string[]; readonly client: string }

export interface Settings {
  readonly endpoint: Endpoint
  readonly data: DataSet
}

export interface Job {
  readonly mix: Mix
  readonly keys: Distribution
  readonly pace: Pace
  /** For how long one record is read again and again beside the load. */
  readonly cachedKeySeconds?: number
}

export interface Outcome extends Recording {
  /** Successful puts. */
  readonly writes: number
  readonly cachedKey: Recording | undefined
}

const CACHED_GETS_PER_SECOND = 50

const { endpoint, data } = settingsOf<Settings>()
const store =
  endpoint.type === 'etcd'
    ? await connectEtcd(endpoint.urls)
    : await connectKeyMesh(endpoint.seeds, endpoint.client)
const operations = new Operations(store, data)

serve<Job, Outcome>(async ({ mix, keys, pace, cachedKeySeconds: seconds }) => {
  const writesBefore = operations.writes
  const [recording, cachedKey] = await Promise.all([
    record(operations.mixed(mix, keys), pace),
    seconds === undefined
      ? undefined
      : record(() => operations.read(0), {
          type: 'fixed',
          perSecond: CACHED_GETS_PER_SECOND,
          seconds
        })
  ])
  await operations.repeatFailedInserts()
  return { ...recording, writes: operations.writes - writesBefore, cachedKey }
})

async function connectKeyMesh(seeds: readonly string[], client: string): Promise<Store> {
  const kv = await openClient(seeds, client)
  return {
    get: (key) => kv.get(key),
    put: (key, value) => kv.put(key, value),
    async scan(start, limit) {
      let found = 0
      for await (const _ of kv.scan({ start, limit })) found++
      return found
    }
  }
}
