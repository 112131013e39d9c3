import { spawn } from 'node:child_process'
import { setTimeout as wait } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import type { KeyMesh } from 'keymesh'
import { queue } from 'keymesh/queue'
import { type ManagedProcess, manageChild, type Sandbox } from '../../sandbox.ts'
import { formatCount } from '../progress.ts'
import { hasExpiredCard, PaymentProvider } from './payment-provider.ts'
import { amountOf, CHARGES, type Charge, type Order, RECEIVED, range } from './shop.ts'

export const WORKERS = 2
const WORKER_SCRIPT = fileURLToPath(new URL('payment-worker.ts', import.meta.url))
const POLL_MS = 200
/** The payments have failed if the oldest job stays the same for this long. */
const STALL_MS_MAX = 60_000

/** The provider, and the processes that charge the orders through it. */
export class Payments {
  readonly provider = new PaymentProvider()
  readonly #sandbox: Sandbox
  #arguments: readonly string[] = []
  #workers: ManagedProcess[] = []

  constructor(sandbox: Sandbox) {
    this.#sandbox = sandbox
  }

  async start(seeds: readonly string[]): Promise<void> {
    this.#arguments = ['--no-warnings', WORKER_SCRIPT, await this.provider.listen(), ...seeds]
    this.#workers = range(WORKERS).map(() => this.#startWorker())
  }

  /** Kills a worker amid its jobs, and starts another. */
  replaceWorker(): void {
    this.#workers.shift()?.kill('SIGKILL')
    this.#workers.push(this.#startWorker())
  }

  /** Waits until the queue is empty, and stops the workers. */
  async finish(kv: KeyMesh): Promise<void> {
    const pending = { prefix: `queue/{${CHARGES}}/pending/`, keysOnly: true, limit: 1 } as const
    for (let oldest = { key: '', since: 0 }; ; await wait(POLL_MS)) {
      const { done, value } = await kv.scan(pending).next()
      if (done) break
      if (value.key !== oldest.key) oldest = { key: value.key, since: performance.now() }
      if (performance.now() - oldest.since > STALL_MS_MAX) throw new Error(`${value.key} is stuck`)
    }
    for (const worker of this.#workers) worker.kill('SIGTERM')
    await Promise.all(this.#workers.map((worker) => worker.exited()))
  }

  /** Each placed order was charged once and booked once, or it is a dead letter. */
  async audit(kv: KeyMesh, placed: readonly Order[]) {
    const charged = new Map<number, number>()
    const [received, unpaid] = [new Map<number, number>(), new Map<number, number>()]
    const add = (to: Map<number, number>, { order, amount }: Omit<Charge, 'customer'>) =>
      to.set(order, (to.get(order) ?? 0) + amount)
    for (const charge of this.provider.charges.values()) add(charged, charge)
    for await (const { value } of queue<Charge>(kv, CHARGES).deadLetters()) add(unpaid, value)
    for await (const { key, value } of kv.namespace<number>(RECEIVED).scan())
      add(received, { order: Number(key), amount: value })
    const sums = [received, unpaid, charged].map((one) =>
      formatCount([...one.values()].reduce((a, b) => a + b, 0))
    )
    const discrepancies: string[] = []
    for (const order of placed) {
      const found = [charged, received, unpaid].map((one) => one.get(order.id) ?? 0)
      const due = amountOf(order)
      const expected = hasExpiredCard(order.customer) ? [0, 0, due] : [due, due, 0]
      if (found.join() !== expected.join())
        discrepancies.push(`order ${order.id} of ${due}: charged, received, unpaid ${found}`)
      for (const one of [charged, received, unpaid]) one.delete(order.id)
    }
    for (const id of new Set([charged, received, unpaid].flatMap((one) => [...one.keys()])))
      discrepancies.push(`order ${id} has a payment, but was not placed`)
    const totals = `${sums[0]} received + ${sums[1]} in dead letters; ${sums[2]} were charged`
    return { totals, discrepancies }
  }

  #startWorker(): ManagedProcess {
    const child = spawn(process.execPath, this.#arguments, { stdio: ['ignore', 1, 2] })
    return this.#sandbox.add(manageChild(child))
  }
}
