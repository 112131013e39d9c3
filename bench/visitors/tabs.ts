import process from 'node:process'
import { connect, KeyMeshError } from 'keymesh'
import { issueToken } from 'keymesh/tokens'
import { settingsOf } from '../rig/generator.ts'

// Visitors who each count a page view and leave without `close()`, as a browser tab does. Only the
// end of this process ends their sockets. It prints the number of visits that failed.

export interface Tabs {
  readonly seeds: readonly string[]
  readonly issuerToken: string
  readonly counter: string
  readonly first: number
  readonly count: number
}

const IN_FLIGHT = 25
const TIMEOUT_MS = 15_000

const { seeds, issuerToken, counter, first, count } = settingsOf<Tabs>()
const numbers = Array.from({ length: count }, (_, i) => first + i).values()
let failed = 0

async function visit(number: number): Promise<void> {
  const rights = { subject: `${number}`, read: [counter], write: [counter] }
  const token = await issueToken(issuerToken, rights)
  const kv = await connect({
    seeds: seeds[number % seeds.length] ?? '',
    token,
    timeout: TIMEOUT_MS
  })
  await kv.increment(counter)
}

async function visitAll(): Promise<void> {
  for (const number of numbers) {
    await visit(number).catch((error) => {
      if (!(error instanceof KeyMeshError)) throw error
      failed++
    })
  }
}

await Promise.all(Array.from({ length: IN_FLIGHT }, visitAll))
process.stdout.write(`${failed}\n`, () => process.exit(0))
