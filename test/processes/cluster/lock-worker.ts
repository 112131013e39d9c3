import process from 'node:process'
import type * as ClientModule from '../../../src/client/index.ts'

// Increments a counter under a lock and prints the outcome and value of each write. The parent may
// pause this process at any point. A line on standard input stops it.

const dist = new URL('../../../dist/client/index.js', import.meta.url).href
const { connect, KeyMeshError } = (await import(dist)) as typeof ClientModule

const [seeds = '', key = '', ttl = ''] = process.argv.slice(2)
const kv = await connect({ seeds: seeds.split(',') })
let isDone = false
process.stdin.once('data', () => {
  isDone = true
})
process.stdout.write('connected\n')
while (!isDone) process.stdout.write(`${await count()}\n`)
await kv.close()
process.stdin.destroy()

/** A read-modify-write that only the lock's fence protects. */
async function count(): Promise<string> {
  let next = 0
  let lock: ClientModule.Lock | undefined
  try {
    lock = await kv.lock('counter-lock', { ttl: Number(ttl), wait: 10_000 })
    next = ((await kv.get<number>(key)) ?? 0) + 1
    await kv.put(key, next, { fence: lock })
    return `ok ${next}`
  } catch (error) {
    if (!(error instanceof KeyMeshError)) throw error
    return `${error.outcome === 'unknown' ? 'unknown' : error.code} ${next}`
  } finally {
    await lock?.[Symbol.asyncDispose]()
  }
}
