import { once } from 'node:events'
import { createServer, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import { setTimeout as wait } from 'node:timers/promises'
import type { Charge } from './shop.ts'

const LATENCY_MS = { min: 10, max: 50 } as const
/** This share of the requests fails before the charge, and the same share after it. */
const FAILURE_SHARE = 0.05

export const hasExpiredCard = (customer: number): boolean => customer === 0

/** A slow and unreliable payment service. Like a real one, it charges once per idempotency key. */
export class PaymentProvider {
  /** By idempotency key. */
  readonly charges = new Map<string, Charge>()
  requests = 0
  /** The requests for a charge that had already been made. */
  repeats = 0
  readonly #server = createServer((request, response) => {
    this.#charge(request).then(
      (status) => response.writeHead(status).end(),
      (error: Error) => response.destroy(error)
    )
  })

  /** Returns the URL. */
  async listen(): Promise<string> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening')
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  async #charge(request: IncomingMessage): Promise<number> {
    const charge = (await json(request)) as Charge
    const key = String(request.headers['idempotency-key'])
    this.requests++
    await wait(LATENCY_MS.min + Math.random() * (LATENCY_MS.max - LATENCY_MS.min))
    if (hasExpiredCard(charge.customer)) return 402
    if (Math.random() < FAILURE_SHARE) return 503
    if (this.charges.has(key)) this.repeats++
    else this.charges.set(key, charge)
    return Math.random() < FAILURE_SHARE ? 504 : 200
  }
}
