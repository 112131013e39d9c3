import type { Socket } from 'node:net'
import type autocannon from 'autocannon'
import { HttpConnection } from '../../cluster/http-connection.ts'
import { withAutocannon } from '../load/autocannon.ts'
import { sales, zipfianPairs } from '../load/busy-keys.ts'
import { type HttpCall, httpCall } from '../load/http-calls.ts'
import { saleLoop, swapLoop, twoPuts } from '../load/http-transactions.ts'
import { filled, type Outcome } from '../load/job.ts'
import type { Pair } from '../load/pairs.ts'
import { Window } from '../load/window.ts'
import { type Endpoints, httpHeaders } from './endpoints.ts'
import type { GeneratorSettings, GrowthJob } from './subject.ts'
import {
  cycle,
  type GrowthLoad,
  type KeySpace,
  needsPlainConnections,
  storedKeys,
  VALUE_BYTES
} from './workload.ts'

// A node accepts one connection per turn of its event loop, and the turns of a busy node are long.
// The load therefore starts only when every connection has had a response.

type Loop = (connection: HttpConnection, caller: number, window: Window) => Promise<void>

const value = filled(VALUE_BYTES)

/** `pairs` has the keys of each connection. */
export async function runOverHttp(
  job: GrowthJob,
  settings: GeneratorSettings,
  pairs: readonly Pair[][]
): Promise<Outcome> {
  const { load } = job
  const { endpoints } = settings
  if (needsPlainConnections(load))
    return await runLoops(job, endpoints, loopOf(load, settings, pairs))
  const requestsOf = (connection: number): HttpCall[] =>
    (pairs[connection] ?? []).flatMap((pair) =>
      load === 'put' || load === 'get'
        ? pair.map((key) => httpCall('keymesh', load, key, value))
        : twoPuts('keymesh', pair, value)
    )
  const traffic = { urls: endpoints.urls, headers: httpHeaders(endpoints), requestsOf }
  const window = new Window()
  return await withAutocannon(job, traffic, window, async (clients) => {
    for (const socket of await Promise.all(clients.map(corkAfterResponse))) socket.uncork()
    const outcome = await window.measure(job)
    // autocannon would abandon the requests in flight, and they would conflict with the next job.
    await Promise.all(clients.map(corkAfterResponse))
    return outcome
  })
}

/** Holds back a connection's next request. autocannon has no public way to pause. */
function corkAfterResponse(client: autocannon.Client): Promise<Socket> {
  return new Promise((resolve) => {
    client.once('response', () => {
      const { conn: socket } = client as unknown as { readonly conn: Socket }
      socket.cork()
      resolve(socket)
    })
  })
}

function loopOf(load: GrowthLoad, space: KeySpace, pairs: readonly Pair[][]): Loop {
  if (load === 'counter' || load === 'counters') {
    const sale = sales(load, space)
    return (connection, _, window) => saleLoop(connection, sale, value, window)
  }
  const nextPair = load === 'zipfian' ? zipfianPairs(storedKeys(space)) : cycle(pairs)
  return (connection, i, window) => swapLoop(connection, 'keymesh', () => nextPair(i), window)
}

async function runLoops(job: GrowthJob, endpoints: Endpoints, loop: Loop): Promise<Outcome> {
  const { urls } = endpoints
  const headers = Object.entries(httpHeaders(endpoints))
    .map(([name, text]) => `${name}: ${text}\r\n`)
    .join('')
  const connections = Array.from(
    { length: job.inFlight },
    (_, i) => new HttpConnection(urls[i % urls.length] ?? '', headers)
  )
  await Promise.all(connections.map((connection) => connection.request('GET', '/readyz')))
  const window = new Window()
  const loops = connections.map(async (connection, i) => {
    await loop(connection, i, window)
    connection.close()
  })
  const [outcome] = await Promise.all([window.measure(job), ...loops])
  return outcome
}
