import { connect } from 'keymesh'
import { queue } from 'keymesh/queue'
import { CHARGES, type Charge, RECEIVED } from './shop.ts'

// A process of the payment service of `npm run demo:orders`.
// Usage: node payment-worker.ts PROVIDER_URL SEED...

const [provider = '', ...seeds] = process.argv.slice(2)
const kv = await connect({ seeds, timeout: 20_000 })
const stop = new AbortController()
process.once('SIGTERM', () => stop.abort())

const options = { concurrency: 16, attempts: 8, backoff: 20, ttl: 5_000, signal: stop.signal }
await queue<Charge>(kv, CHARGES).work(options, async (job) => {
  const { status } = await fetch(provider, {
    method: 'POST',
    headers: { 'idempotency-key': job.id },
    body: JSON.stringify(job.value),
    signal: job.signal
  })
  if (status !== 200) throw new Error(`the provider answered ${status}`)
  // An increment is not idempotent, so the audit would notice a job that is completed twice.
  await job.complete((tx) => tx.increment(RECEIVED + job.value.order, job.value.amount))
})
await kv.close()
