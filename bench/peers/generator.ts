import { loadHash } from '../../src/base/protocol/partitioning.ts'
import { runClosedLoop } from '../load/closed-loop.ts'
import { filled, isTransaction, type Job, keysOf, randomIndexes } from '../load/job.ts'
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

serve((job: Job) =>
  runClosedLoop(job, callOf(job), (error) => (error instanceof Error ? error.name : 'error'))
)

function callOf({ load, keys: pairKeys = keys.length }: Job): () => Promise<unknown> {
  const draw = randomIndexes(keys.length, 1)
  const key = (): string => keys[draw()] ?? ''
  if (load === 'put') return () => client.put(unwritten.next().value ?? key(), value)
  if (load === 'get') return () => client.get(key())
  const { transactions } = client
  if (!isTransaction(load) || !transactions) throw new Error(`${settings.peer} cannot run ${load}`)
  const pair = randomPairs(load, { ...settings, keys: pairKeys }, 1)
  return () => (load === 'rmw' ? transactions.swap(pair()) : transactions.putBoth(pair(), value))
}
