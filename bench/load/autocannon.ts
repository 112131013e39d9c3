import { once } from 'node:events'
import autocannon from 'autocannon'
import type { HttpCall } from './http-calls.ts'
import type { Job, Outcome } from './job.ts'
import type { Window } from './window.ts'

export interface Traffic {
  readonly urls: readonly string[]
  readonly headers?: Readonly<Record<string, string>>
  /** The requests that a connection cycles through. */
  readonly requestsOf: (connection: number) => readonly HttpCall[]
}

const TIMEOUT_SECONDS = 30
/** Without a limit, autocannon retries a refused connection forever. */
const FAILED_MAX = 10_000

/** Sends `traffic` until `measure` has ended, and reports each response to `window`. */
export async function withAutocannon(
  job: Omit<Job, 'load'>,
  { urls, headers = {}, requestsOf }: Traffic,
  window: Window,
  measure: (clients: readonly autocannon.Client[]) => Promise<Outcome>
): Promise<Outcome> {
  const { promise: ended, resolve, reject } = Promise.withResolvers<void>()
  const clients: autocannon.Client[] = []
  const options: autocannon.Options = {
    // autocannon spreads connections over an array of URLs, although its types omit that.
    url: [...urls] as unknown as string,
    headers,
    connections: job.inFlight,
    // Longer than the measurement: it is stopped when that is over.
    duration: job.rampMs / 1_000 + job.seconds + TIMEOUT_SECONDS,
    timeout: TIMEOUT_SECONDS,
    bailout: FAILED_MAX,
    sampleInt: 100,
    setupClient: (client) => {
      client.setRequests(requestsOf(clients.length).map((call) => ({ ...call })))
      clients.push(client)
      listen(client, window)
    }
  }
  const instance = autocannon(options, (error: unknown) => {
    if (error === null || error === undefined) resolve()
    else reject(error)
  })
  instance.on('reqError', (error: Error) => window.failed('connection', error.message))
  await once(instance, 'start')
  const early = ended.then(() => {
    throw new Error(`autocannon stopped early: ${JSON.stringify(window.failures())}`)
  })
  const outcome = await Promise.race([measure(clients), early])
  instance.stop()
  await ended
  return outcome
}

function listen(client: autocannon.Client, window: Window): void {
  let example = ''
  client.on('response', (status, _bytes, ms) => {
    if (status === 200) window.succeeded(ms)
    else window.failed(String(status), example)
  })
  client.on('headers', (head) => {
    const { statusCode } = head as unknown as { readonly statusCode: number }
    if (statusCode === 200) return
    example = ''
    // autocannon passes the raw bytes, including the headers.
    client.once('body', (bytes) => {
      example = bytes.toString().split('\r\n\r\n').at(-1) ?? ''
    })
  })
}
