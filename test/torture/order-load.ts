import type * as ClientModule from '../../src/client/index.ts'

const CALLERS_PER_CLIENT = 8
const STOCKS = ['shop/stock/a', 'shop/stock/b', 'shop/stock/c']
const TOTAL = 'shop/total'
const ORDERS = 'shop/order/'
/** Generous, because no call may time out during an update, even on a busy machine. */
const CALL_MS_MAX = 60_000

/** Orders that each write a key of their own, and share a total and three stocks. */
export class OrderLoad {
  readonly #clients: readonly ClientModule.KeyMesh[]
  readonly #callers: readonly Promise<void>[]
  readonly #failures: string[] = []
  #count = 0
  #isDone = false

  private constructor(clients: readonly ClientModule.KeyMesh[]) {
    this.#clients = clients
    this.#callers = clients.flatMap((kv) =>
      Array.from({ length: CALLERS_PER_CLIENT }, () => this.#order(kv))
    )
  }

  /** Connects one client of each module. */
  static async start(modules: readonly string[], seeds: readonly string[]): Promise<OrderLoad> {
    const clients = modules.map(async (module) => {
      const { connect } = (await import(module)) as typeof ClientModule
      return connect({ seeds, timeout: CALL_MS_MAX })
    })
    return new OrderLoad(await Promise.all(clients))
  }

  get count(): number {
    return this.#count
  }

  /** Stops, and returns the calls that failed and the sums that differ from the orders made. */
  async finish(): Promise<string[]> {
    this.#isDone = true
    await Promise.all(this.#callers)
    const kv = this.#clients[0] as ClientModule.KeyMesh
    const found = new Map([[ORDERS, await kv.count({ prefix: ORDERS })]])
    for (const key of [TOTAL, ...STOCKS]) found.set(key, (await kv.get<number>(key)) ?? 0)
    await Promise.all(this.#clients.map((client) => client.close()))
    const soldOf = (i: number): number => Math.ceil((this.#count - i) / STOCKS.length)
    const expected: (readonly [string, number])[] = [
      [ORDERS, this.#count],
      [TOTAL, this.#count],
      ...STOCKS.map((key, i) => [key, -soldOf(i)] as const)
    ]
    const wrong = expected.filter(([key, sum]) => found.get(key) !== sum)
    return [
      ...this.#failures,
      ...wrong.map(([key, sum]) => `${key} is ${found.get(key)}; expected ${sum}`)
    ]
  }

  async #order(kv: ClientModule.KeyMesh): Promise<void> {
    while (!this.#isDone) {
      const number = this.#count++
      await kv
        .batch([
          { put: `${ORDERS}${number}`, value: number },
          { increment: STOCKS[number % STOCKS.length] as string, by: -1 },
          { increment: TOTAL, by: 1 }
        ])
        .catch((error) => this.#failures.push(`order ${number}: ${error}`))
    }
  }
}
