import { runClosedLoop } from '../load/closed-loop.ts'
import { filled, type Job, keysOf, randomIndexes } from '../load/job.ts'
import { serve, settingsOf } from '../rig/generator.ts'
import { fillKeys } from '../rig/keymesh.ts'
import { PEERS, type PeerName } from './peers.ts'

// Load generator for a peer's own client library. It writes every key before it reports ready.

export interface PeerSettings {
  readonly peer: PeerName
  readonly ports: readonly number[]
  readonly keys: number
  readonly valueBytes: number
}

const settings = settingsOf<PeerSettings>()
const keys = keysOf(settings.keys)
const value = Buffer.from(filled(settings.valueBytes))
const client = await PEERS[settings.peer].connect(settings.ports)
await fillKeys(client, keys, value)

serve((job: Job) => {
  const draw = randomIndexes(keys.length, 1)
  const key = (): string => keys[draw()] ?? ''
  const call = job.load === 'put' ? () => client.put(key(), value) : () => client.get(key())
  return runClosedLoop(job, call, (error) => (error instanceof Error ? error.name : 'error'))
})
