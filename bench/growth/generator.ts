import type { KeyMesh } from 'keymesh'
import { sales, zipfianPairs } from '../load/busy-keys.ts'
import { putBoth, sell, swap } from '../load/client-transactions.ts'
import { runClosedLoop } from '../load/closed-loop.ts'
import { filled, type Outcome } from '../load/job.ts'
import type { Pair } from '../load/pairs.ts'
import { serve, settingsOf } from '../rig/generator.ts'
import { clientModule, fillKeys } from '../rig/keymesh.ts'
import { connectTo } from './endpoints.ts'
import { runOverHttp } from './http-load.ts'
import { Records } from './records.ts'
import type { GeneratorSettings, GrowthJob } from './subject.ts'
import { cycle, type GrowthLoad, pairsByCaller, storedKeys, VALUE_BYTES } from './workload.ts'

// The load generator of one cluster. It writes the keys that the loads read, and then runs jobs.

/** A client queues the transactions beyond this number, so the nodes would not see them. */
const CALLERS_PER_CLIENT = 512

const settings = settingsOf<GeneratorSettings>()
if (settings.preload !== undefined) await import(settings.preload)
const { KeyMeshError } = await clientModule(settings.client)
const value = filled(VALUE_BYTES)
const clients = await Promise.all(
  Array.from({ length: Math.ceil(settings.callers / CALLERS_PER_CLIENT) }, () =>
    connectTo(settings.endpoints, settings.client)
  )
)
await fillKeys(clientOf(0), storedKeys(settings), value)
const records = new Records(settings)
if (settings.hasRecords) await records.fill(clientOf(0))
serve(run)

async function run(job: GrowthJob): Promise<Outcome> {
  const pairs = pairsByCaller(settings, job.load, job.inFlight)
  if (job.api === 'http') return await runOverHttp(job, settings, pairs)
  return await runClosedLoop(job, callOf(job.load, pairs), codeOf)
}

function clientOf(caller: number): KeyMesh<Uint8Array> {
  return clients[caller % clients.length] as KeyMesh<Uint8Array>
}

function callOf(load: GrowthLoad, pairs: readonly Pair[][]): (caller: number) => Promise<unknown> {
  const nextPair = cycle(pairs)
  const nextKey = cycle(pairs.map((own) => own.flat()))
  switch (load) {
    case 'put':
      return (caller) => clientOf(caller).put(nextKey(caller), value)
    case 'get':
      return (caller) => clientOf(caller).get(nextKey(caller))
    case 'scan':
      return (caller) => records.scanOrInsert(clientOf(caller))
    case 'tagged':
    case 'txn':
      return (caller) => putBoth(clientOf(caller), nextPair(caller), value)
    case 'rmw':
      return (caller) => swap(clientOf(caller), nextPair(caller))
    case 'counter':
    case 'counters': {
      const sale = sales(load, settings)
      return (caller) => sell(clientOf(caller), sale(), value)
    }
    case 'zipfian': {
      const pair = zipfianPairs(storedKeys(settings))
      return (caller) => swap(clientOf(caller), pair())
    }
  }
}

function codeOf(error: unknown): string {
  if (error instanceof KeyMeshError) return error.code
  throw error
}
