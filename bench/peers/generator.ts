import { loadHash } from '../../src/base/protocol/keys/partitioning.ts'
import { retriesOf } from '../growth/cluster-state.ts'
import { sales, zipfianPairs } from '../load/busy-keys.ts'
import { runClosedLoop } from '../load/closed-loop.ts'
import {
  filled,
  isTransaction,
  type Job,
  KEY_PREFIX,
  keysOf,
  type Outcome,
  randomIndexes
} from '../load/job.ts'
import { randomPairs } from '../load/pairs.ts'
import { serve, settingsOf } from '../rig/generator.ts'
import { PEERS, type PeerName } from './peers.ts'

// Load generator for a peer's own client library. Its first puts write every key once.

export interface PeerSettings {
  readonly peer: PeerName
  readonly ports: readonly number[]
  readonly keys: number
  readonly valueBytes: number
  /** Those of KeyMesh, so that transactions use the same keys. */
  readonly partitions: number
}

const settings = settingsOf<PeerSettings>()
const keys = keysOf(settings.keys)
const value = Buffer.from(filled(settings.valueBytes))
const client = await PEERS[settings.peer].connect(settings.ports)
await loadHash()
const unwritten = keys.values()

serve(run)

async function run(job: Job): Promise<Outcome> {
  const attempts = Object.assign(client.transactions?.attempts ?? {}, { started: 0, aborted: 0 })
  const codeOf = (error: unknown): string => (error instanceof Error ? error.name : 'error')
  const outcome = await runClosedLoop(job, callOf(job), codeOf)
  return attempts.started === 0 ? outcome : { ...outcome, retries: retriesOf(attempts) }
}

function callOf({ load, keys: pairKeys = keys.length }: Job): () => Promise<unknown> {
  const draw = randomIndexes(keys.length, 1)
  const key = (): string => keys[draw()] ?? ''
  if (load === 'put') return () => client.put(unwritten.next().value ?? key(), value)
  if (load === 'get') return () => client.get(key())
  const { transactions } = client
  if (transactions && (load === 'counter' || load === 'counters')) {
    const sale = sales(load, { prefix: KEY_PREFIX, keys: keys.length })
    return () => transactions.sell(sale(), value)
  }
  if (transactions && load === 'zipfian') {
    const pair = zipfianPairs(keys)
    return () => transactions.swap(pair())
  }
  if (!isTransaction(load) || !transactions) throw new Error(`${settings.peer} cannot run ${load}`)
  const pair = randomPairs(load, { ...settings, keys: pairKeys }, 1)
  return () => (load === 'rmw' ? transactions.swap(pair()) : transactions.putBoth(pair(), value))
}
