import { randomBytes } from 'node:crypto'
import autocannon from 'autocannon'
import { httpCall } from '../load/http-calls.ts'
import type { Settings } from '../load/job.ts'
import { serve } from '../rig/generator.ts'

// The autocannon command of the README. etcd takes its keys in base64, which `[<id>]` cannot
// produce, so the requests of both systems are built here.

export interface Job {
  readonly api: Settings['api']
  readonly url: string
  readonly seconds: number
}

export interface Outcome {
  readonly perSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly failed: number
}

const CONNECTIONS = 48
const VALUE = Buffer.from('hello')

serve<Job, Outcome>(async ({ api, url, seconds }) => {
  const id = randomBytes(16).toString('base64url')
  let count = 0
  const setupRequest = (request: autocannon.Request): autocannon.Request => ({
    ...request,
    ...httpCall(api, 'put', `load/${id}-${count++}/n`, VALUE)
  })
  const options = { url, connections: CONNECTIONS, duration: seconds, requests: [{ setupRequest }] }
  const { latency, duration, non2xx, errors, '2xx': calls } = await autocannon(options)
  const failed = non2xx + errors
  return { perSecond: calls / duration, p50Ms: latency.p50, p99Ms: latency.p99, failed }
})
