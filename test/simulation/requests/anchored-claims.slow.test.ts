import { expect, test } from 'vitest'
import { assert } from '../../../src/base/platform/assert.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { DIGEST_BYTES } from '../../../src/base/protocol/commands/idempotency.ts'
import type {
  TransactionOutcome,
  TransactionStep
} from '../../../src/client/operations/transactions/transaction-steps.ts'
import { createBackend } from '../../../src/interfaces/backend/node-backend.ts'
import { type Program, runProgram } from '../../support/simulation/program.ts'

// HTTP orders with a shared total and an idempotency key, on nodes with several logs.

const SHAPE = { nodes: 5, partitions: 32, checksInvariants: false }
const upTo = (length: number): number[] => Array.from({ length }, (_, i) => i)

interface Order {
  readonly id: string
  readonly node: number
  readonly hasKey?: boolean
  readonly more?: readonly TransactionStep[]
}

function shopOf({ cluster, runtime }: Program) {
  const backends = cluster.nodes.map(({ server }) => server && createBackend(server))
  return ({ id, node, hasKey = true, more = [] }: Order): Promise<TransactionOutcome> => {
    const backend = backends[node % backends.length]
    assert(backend !== undefined, 'the node is down')
    const steps: TransactionStep[] = [
      { type: 'put', key: utf8(`order/${id}`), value: utf8('5') },
      { type: 'increment', key: utf8('total'), by: 1 },
      ...more
    ]
    const digest = new Uint8Array(DIGEST_BYTES)
    const idempotency = { key: utf8(id), digest, notAfter: runtime.now() + 30_000 }
    const request = { if: [], steps, otherwise: [], ...(hasKey && { idempotency }) }
    return new Promise((done) => backend.transact(request, { timeoutMs: 5_000 }, done))
  }
}

test('an idempotency key keeps half the rate of a shared counter', async () => {
  await runProgram('rates', SHAPE, async (program) => {
    const order = shopOf(program)
    const msOf = async (name: string, hasKey: boolean): Promise<number> => {
      const start = program.runtime.monotonic()
      let made = 0
      const caller = async (node: number): Promise<void> => {
        while (made < 384)
          expect(await order({ id: `${name} ${made++}`, node, hasKey })).toMatchObject({ ok: true })
      }
      await Promise.all(upTo(64).map(caller))
      return program.runtime.monotonic() - start
    }
    await msOf('warm', true)
    const [plain, keyed] = [await msOf('plain', false), await msOf('keyed', true)]
    expect(keyed).toBeLessThan(2 * plain)
  })
})

const KINDS: Record<string, readonly TransactionStep[]> = {
  'an order': [],
  'an order that reads': [{ type: 'get', key: utf8('price') }],
  'a refused order': [{ type: 'increment', key: utf8('stock'), by: -1, min: 0 }]
}

test.each(Object.entries(KINDS))('%s runs once, whichever node gets it', async (name, more) => {
  await runProgram(name, { ...SHAPE, checksInvariants: true }, async (program) => {
    const order = shopOf(program)
    const [kv] = program.clients
    const answerOf = (outcome: TransactionOutcome) =>
      outcome.ok ? [outcome.id, outcome.results] : outcome.failure.code
    // Only node 0 knows that the total is busy. The others anchor at the idempotency key.
    for (const n of upTo(100)) await order({ id: `warm ${n}`, node: 0, hasKey: false })
    let committed = 0
    for (const n of upTo(9)) {
      const send = (node: number) => order({ id: `${n}`, node, more })
      const other = 1 + (n % 4)
      const first = [[0], [other], [0, other]][n % 3] as number[]
      const outcomes = await Promise.all(first.map(send))
      await kv.put('stock', 1)
      outcomes.push(await send(other), await send(0))
      await kv.delete('stock')
      const answers = outcomes.map(answerOf)
      expect(answers).toEqual(answers.map(() => answers[0]))
      if (outcomes[0]?.ok) committed++
    }
    expect(committed).toBe(name === 'a refused order' ? 0 : 9)
    expect(await kv.get('total')).toBe(100 + committed)
  })
})
