import { HttpConnection } from '../../cluster/http-connection.ts'
import { loadHash } from '../../src/base/protocol/keys/partitioning.ts'
import { serve, settingsOf } from '../rig/generator.ts'
import { withAutocannon } from './autocannon.ts'
import { type HttpCall, httpCall } from './http-calls.ts'
import { swapLoop, twoPuts } from './http-transactions.ts'
import {
  filled,
  isBusyKeyLoad,
  isLockLoad,
  isTransaction,
  type Job,
  keysOf,
  type Load,
  MIX_PERIOD,
  type Outcome,
  randomIndexes,
  type Settings
} from './job.ts'
import { randomPairs } from './pairs.ts'
import { Window } from './window.ts'

await loadHash()

// Load generator for HTTP, using autocannon. Requests are built in advance. Latencies are recorded
// per response, because autocannon reports only whole milliseconds. Read-modify-write requests
// depend on earlier responses, so that load uses plain connections.

const settings = settingsOf<Settings>()
const { api, targets, valueBytes } = settings
const keys = keysOf(settings.keys)
const value = filled(valueBytes)
/** Prebuilt requests over all connections. Each connection cycles through its share. */
const REQUESTS = 20_000
const REQUESTS_MIN = 50

serve(run)

async function run(job: Job): Promise<Outcome> {
  const window = new Window()
  if (job.load === 'rmw') return await swaps(job, window)
  const length = Math.max(REQUESTS_MIN, Math.ceil(REQUESTS / job.inFlight))
  const requestsOf = (connection: number): HttpCall[] => {
    const call = callOf(job.load, connection + 1)
    return Array.from({ length }, (_, i) => call(i))
  }
  const traffic = { urls: rotatedUrls(job.firstNode), requestsOf }
  return await withAutocannon(job, traffic, window, () => window.measure(job))
}

function rotatedUrls(first: number): string[] {
  return [...targets.slice(first), ...targets.slice(0, first)]
}

/** A function that makes request number `i` of one connection. */
function callOf(load: Load, seed: number): (i: number) => HttpCall {
  if (isTransaction(load)) {
    const pair = randomPairs(load, settings, seed)
    return () => twoPuts(api, pair(), value)
  }
  if (isLockLoad(load) || isBusyKeyLoad(load))
    throw new Error(`${load} is only available through the client`)
  const draw = randomIndexes(keys.length, seed)
  return (i) => {
    const kind = load === 'mix' ? (i % MIX_PERIOD === 0 ? 'put' : 'get') : load
    return httpCall(api, kind, keys[draw()] ?? '', value)
  }
}

/** Runs one read-modify-write loop per connection. */
async function swaps(job: Job, window: Window): Promise<Outcome> {
  const urls = rotatedUrls(job.firstNode)
  const loops = Array.from({ length: job.inFlight }, async (_, i) => {
    const connection = new HttpConnection(urls[i % urls.length] ?? '')
    await swapLoop(connection, api, randomPairs('rmw', settings, i + 1), window)
    connection.close()
  })
  const outcome = await window.measure(job)
  await Promise.all(loops)
  return outcome
}
